"""Checks that each SDK's fake cluster either responds like a real node or refuses the call."""
