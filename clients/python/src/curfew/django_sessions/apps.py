"""Revokes a user's sessions when Django stops accepting them, in any process that loads the project."""

import copy
import functools
from typing import Any

from django.apps import AppConfig, apps
from django.contrib.auth import get_user_model
from django.db import router, transaction
from django.db.models.signals import post_delete, post_save, pre_delete, pre_save

from ._settings import NAME, TEST_ATTRIBUTE, engine_web, is_test_run
from ._store import current_exchange, is_engine_active


class CurfewConfig(AppConfig):
    """Watches the user model and its proxies and subclasses.

    It revokes before a change, so that the change fails during an outage. It revokes again after the commit, because a
    login may have read the old row in between.
    """

    name, label = NAME, "curfew"

    def ready(self) -> None:
        """Connects the signals."""
        for model in filter(lambda model: issubclass(model, get_user_model()), apps.get_models()):
            pre_save.connect(_before_save, model)
            pre_delete.connect(_before_delete, model)
            post_save.connect(_after_change, model)
            post_delete.connect(_after_change, model)


def _has_logins(database: str) -> bool:
    """Whether Django authenticates the users of this database. In another one, the same ID is a different user."""
    model = get_user_model()
    return is_engine_active() and database in (router.db_for_write(model), router.db_for_read(model))


def _before_save(sender: Any, instance: Any, using: str, update_fields: Any, **_: object) -> None:
    if not _has_logins(using) or instance.pk is None or update_fields == {"last_login"}:
        return
    if (old := sender._base_manager.using(using).filter(pk=instance.pk).first()) is None:
        return
    new = instance if update_fields is None else copy.copy(old)
    for field in map(sender._meta.get_field, update_fields or ()):
        setattr(new, field.attname, getattr(instance, field.attname))
    if old.is_active and not new.is_active:
        _revoke_twice(instance, "user deactivated")
    elif old.get_session_auth_hash() != new.get_session_auth_hash():
        _revoke_twice(instance, "password changed", new.get_session_auth_hash())


def _before_delete(instance: Any, using: str, **_: object) -> None:
    if _has_logins(using):
        _revoke_twice(instance, "user deleted")


def _after_change(instance: Any, using: str, **_: object) -> None:
    if revoke := vars(instance).pop("_curfew_revoke", None):
        transaction.on_commit(revoke, using)


def _revoke_twice(user: Any, reason: str, session_hash: str | None = None) -> None:
    revoke = functools.partial(_revoke, user._meta.pk.value_to_string(user), reason, session_hash)
    revoke()
    user._curfew_revoke = revoke


def _revoke(user_id: str, reason: str, session_hash: str | None) -> None:
    """Keeps the login that changes its own password, until the response shows whether it has the new hash."""
    exchange, kept = current_exchange(), {}
    store: Any = exchange and exchange.request.session
    if exchange and session_hash and store.record and store.record.session["user_id"] == user_id:
        exchange.kept[store] = user_id, session_hash
        kept["except_session_id"] = store.record.session["session_id"]
    client = engine_web().nodes.blocking_client
    if not is_test_run():
        client.revoke(user_id=user_id, reason=reason, **kept)
        return
    for session in list(client.list(user_id, **kept)):
        if TEST_ATTRIBUTE in session["attributes"]:
            client.revoke(session_id=session["session_id"], reason=reason)
