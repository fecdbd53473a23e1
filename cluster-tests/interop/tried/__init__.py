"""The rows of clients/suite/whole.py, and what they share."""
