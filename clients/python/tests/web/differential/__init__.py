"""Runs each scenario on Flask's or Starlette's own session, and then on Curfew."""
