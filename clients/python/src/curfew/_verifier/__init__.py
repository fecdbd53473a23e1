"""The implementation of :class:`curfew.Verifier`, as specified in verifier/docs/feed-protocol.md.

``core`` and ``tracker`` make all decisions from clock readings and the bytes that nodes send, and perform no I/O.
``follower`` runs the threads, and ``clock`` reads the clocks.
"""
