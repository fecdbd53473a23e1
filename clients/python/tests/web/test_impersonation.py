"""Impersonation by support staff."""

from cluster import wait_until
from servers import Server


def test_user_can_see_and_revoke_impersonation_session(shop: Server) -> None:
    with shop.browser() as staff, shop.browser() as user:
        assert staff.post("/act-as/una").status_code == 401
        assert staff.post("/login?user=sam").is_success
        assert user.post("/login?user=una").is_success

        assert staff.post("/act-as/una").is_success, shop.log()
        me = staff.get("/me").json()
        assert (me["user_id"], me["claims"]["act"]["sub"]) == ("una", "sam")
        rejection = staff.get("/devices")
        assert (rejection.status_code, rejection.json()["code"]) == (403, "insufficient_scope")

        page = user.get("/devices", headers={"Accept": "text/html"}).text
        assert "<h2>Support</h2><p>ticket 4711 · 127.0.0.1</p>" in page
        assert user.post("/devices", data={"others": "true"}).is_success
        wait_until("support is refused", lambda: staff.get("/me").status_code == 401)


def test_impersonation_ends_when_staff_session_is_revoked(shop: Server) -> None:
    with shop.browser() as staff, shop.browser() as phone:
        assert staff.post("/login?user=sam").is_success
        assert staff.post("/act-as/una").is_success, shop.log()
        assert phone.post("/login?user=sam").is_success
        assert phone.post("/logout-everywhere").is_success
        wait_until("support is refused", lambda: staff.get("/me").status_code == 401)
