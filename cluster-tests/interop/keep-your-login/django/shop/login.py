from typing import Any


def membership(user: Any) -> tuple[str, str]:
    return str(user.pk // 10), "admin"


def options(request, user):
    org, role = membership(user)
    return {"tags": [f"org:{org}"], "claims": {"org": org, "role": role}}


def options_with_limits(request: Any, user: Any) -> dict[str, Any]:
    fields = options(request, user)
    if request.path == "/impersonate":
        return fields
    return {**fields, "factors": ["pwd"], "sessions_per_user_max": 2, "sessions_per_user_tag": fields["tags"][0]}
