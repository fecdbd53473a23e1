"""Django with the session engine. clients/suite/keep_your_login.py describes the routes and the accounts."""
