"""Internal. Closes an ASGI application's responses and WebSockets when their session ends."""

from ._http import LAYERS_MAX, WATCH_AFTER_SECONDS, Response, send_response, send_with_cors
from ._websocket import Socket, close_socket

__all__ = ["LAYERS_MAX", "WATCH_AFTER_SECONDS", "Response", "Socket", "close_socket", "send_response", "send_with_cors"]
