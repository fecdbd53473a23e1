"""The commands that run the documented examples."""

UVICORN = ("uvicorn", "--port={port}", "--host=localhost")
GUNICORN = ("gunicorn", "--bind=localhost:{port}", "--preload", "--workers=2")
COMMANDS = {
    "fastapi_app.py": (*UVICORN, "fastapi_app:app"),
    "litestar_app.py": (*UVICORN, "litestar_app:app"),
    "flask_app.py": ("flask", "--app=flask_app", "run", "--port={port}", "--host=localhost"),
    "urls.py": (*GUNICORN, "django.core.wsgi:get_wsgi_application()"),
    "urls.py, asgi": (*UVICORN, "--factory", "django.core.asgi:get_asgi_application"),
}
