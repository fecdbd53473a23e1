"""The rows, by the sections of docs/use/packages.md."""
