"""The rows, by the sections of docs/web-integration.md."""
