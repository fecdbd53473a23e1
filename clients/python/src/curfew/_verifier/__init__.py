"""The verifier behind :class:`curfew.Verifier`, by verifier/docs/feed-protocol.md.

``core`` and ``tracker`` decide everything. They get readings of the clocks and the bytes of the nodes, and do no
I/O. ``follower`` has the threads, and ``clock`` reads the clocks.
"""
