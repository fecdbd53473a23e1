"""Compares Curfew with Redis as the session store of real frameworks. clients/suite/frameworks.py runs it."""
