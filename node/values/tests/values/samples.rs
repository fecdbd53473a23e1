//! Tests user and framework detection on sample sessions.

use curfew_values::ParseStatus;
use curfew_values::Writer::{self, *};

use super::{find_user, inspect_with_paths, sample};

/// The file name, expected writer, and expected user.
pub(super) const SAMPLES: &[(&str, Writer, Option<&str>)] = &[
    ("adonis", Unknown, Some("alice-4711")),
    ("aiohttp", Unknown, None),
    ("authlib", NewKeyIfEmpty, Some("alice-4711")),
    ("authlib-token", Unknown, Some("alice-4711")),
    (
        "better-auth",
        NewKeyAtLogin,
        Some("mUQLcwN0pseaQPILvGSBWpLfI0otGaLU"),
    ),
    ("beaker", Unknown, None),
    ("beaker-json", Unknown, None),
    ("django", NewKeyIfEmpty, Some("4711")),
    ("django-gzip", NewKeyIfEmpty, Some("4711")),
    ("django-lz4", NewKeyIfEmpty, Some("4711")),
    ("django-lzma", Unknown, None),
    ("django-json", NewKeyIfEmpty, Some("4711")),
    ("django-msgpack", NewKeyIfEmpty, Some("4711")),
    ("django-protocol-0", NewKeyIfEmpty, Some("4711")),
    ("django-protocol-1", NewKeyIfEmpty, Some("4711")),
    ("django-protocol-2", NewKeyIfEmpty, Some("4711")),
    ("django-protocol-3", NewKeyIfEmpty, Some("4711")),
    ("django-signed", NewKeyIfEmpty, Some("4711")),
    ("django-signed-small", NewKeyIfEmpty, Some("4711")),
    ("django-typed", NewKeyIfEmpty, Some("4711")),
    ("django-visitor", Unknown, None),
    ("django-zlib", NewKeyIfEmpty, Some("4711")),
    ("django-zstd", NewKeyIfEmpty, Some("4711")),
    ("express", NewKeyIfEmpty, Some("alice-4711")),
    ("express-form-visitor", NewKeyIfEmpty, None),
    ("express-guide", NewKeyIfEmpty, Some("4711")),
    ("express-number", NewKeyIfEmpty, Some("4711")),
    ("express-object", NewKeyIfEmpty, Some("alice")),
    ("express-openid", NewKeyIfEmpty, Some("auth0|4711")),
    ("express-own", NewKeyIfEmpty, None),
    ("express-visitor", NewKeyIfEmpty, None),
    ("fastify", NewKeyIfEmpty, Some("alice-4711")),
    ("fastify-object", NewKeyIfEmpty, Some("alice-4711")),
    ("fastify-visitor", NewKeyIfEmpty, None),
    ("flask", NewKeyIfEmpty, Some("alice-4711")),
    ("flask-0.6", Unknown, Some("müller")),
    ("flask-json", NewKeyIfEmpty, Some("müller")),
    ("flask-typed", NewKeyIfEmpty, Some("müller")),
    ("flask-visitor", NewKeyIfEmpty, None),
    ("gitea", NewKeyAtLogin, Some("4711")),
    ("gitea-visitor", Unknown, None),
    ("gorilla", Unknown, None),
    ("gorilla-number", Unknown, None),
    ("gorilla-unsigned", Unknown, None),
    ("keyv", Unknown, None),
    ("koa", NewKeyIfEmpty, Some("alice-4711")),
    ("koa-visitor", NewKeyIfEmpty, None),
    ("laravel", ReadsBeforeWrite, Some("4711")),
    ("laravel-admin", ReadsBeforeWrite, Some("admin:4711")),
    ("laravel-encrypted", ReadsBeforeWrite, None),
    ("laravel-igbinary", ReadsBeforeWrite, Some("4711")),
    ("laravel-lz4", ReadsBeforeWrite, Some("4711")),
    ("laravel-lzf", ReadsBeforeWrite, Some("4711")),
    ("laravel-lzf-igbinary", ReadsBeforeWrite, Some("4711")),
    ("laravel-serializer", ReadsBeforeWrite, Some("4711")),
    ("laravel-text", ReadsBeforeWrite, Some("alice-4711")),
    ("laravel-two-guards", ReadsBeforeWrite, Some("4711")),
    ("laravel-visitor", ReadsBeforeWrite, None),
    ("laravel-zstd", ReadsBeforeWrite, Some("4711")),
    ("php", ReadsBeforeWrite, None),
    ("php-binary", ReadsBeforeWrite, None),
    ("php-igbinary", ReadsBeforeWrite, None),
    ("php-msgpack", ReadsBeforeWrite, None),
    ("php-number", ReadsBeforeWrite, None),
    ("php-serialize", ReadsBeforeWrite, None),
    ("php-visitor", ReadsBeforeWrite, None),
    ("pyramid", Unknown, None),
    ("rails", NewKeyIfEmpty, Some("4711")),
    ("rails-admin", NewKeyIfEmpty, Some("admin_user:4711")),
    ("rails-cache", NewKeyIfEmpty, Some("4711")),
    ("rails-cache-7", NewKeyIfEmpty, Some("4711")),
    ("rails-cache-7-compressed", NewKeyIfEmpty, Some("4711")),
    ("rails-cache-8", NewKeyIfEmpty, Some("4711")),
    ("rails-cache-8-compressed", NewKeyIfEmpty, Some("4711")),
    ("rails-cache-compressed", NewKeyIfEmpty, Some("4711")),
    ("rails-linked", NewKeyIfEmpty, Some("alice-4711")),
    ("rails-own", NewKeyIfEmpty, None),
    ("rails-visitor", NewKeyIfEmpty, None),
    ("roundcube", ReadsBeforeWrite, Some("4711")),
    ("roundcube-visitor", ReadsBeforeWrite, None),
    ("scs", NewKeyIfEmpty, None),
    ("scs-visitor", NewKeyIfEmpty, None),
    ("symfony", ReadsBeforeWrite, Some("4711")),
    ("symfony-memory", ReadsBeforeWrite, Some("alice-4711")),
    ("symfony-switch", ReadsBeforeWrite, Some("4711")),
    ("symfony-visitor", ReadsBeforeWrite, None),
    ("yar", Unknown, None),
    ("yii", ReadsBeforeWrite, Some("alice-4711")),
];

#[test]
fn detects_user_for_each_framework() {
    for &(name, writer, user) in SAMPLES {
        let inspection = inspect_with_paths(&sample(name), &[]);
        let is_unreadable = matches!(name, "django-lzma" | "laravel-encrypted");
        assert_eq!(
            inspection.status != ParseStatus::Parsed,
            is_unreadable,
            "{name}"
        );
        assert_eq!(inspection.writer, writer, "{name}");
        assert_eq!(inspection.user.as_deref(), user, "{name}");
    }
}

#[test]
fn finds_user_in_configured_field() {
    for (name, user) in [
        ("beaker", "alice-4711"),
        ("beaker-json", "alice-4711"),
        ("gorilla", "alice-4711"),
        ("gorilla-number", "4711"),
        ("gorilla-unsigned", "9223372036854775813"),
        ("php", "alice-4711"),
        ("php-binary", "alice-4711"),
        ("php-igbinary", "alice-4711"),
        ("php-msgpack", "alice-4711"),
        ("php-number", "4711"),
        ("php-serialize", "alice-4711"),
        ("rails-own", "4711"),
        ("scs", "alice-4711"),
    ] {
        let value = sample(name);
        assert_eq!(
            find_user(&value, &["user_id"]).as_deref(),
            Some(user),
            "{name}"
        );
        assert_eq!(find_user(&value, &["userid"]), None, "{name}");
    }
}

#[test]
fn finds_user_inside_envelope() {
    for name in ["aiohttp", "keyv", "pyramid", "yar"] {
        let value = sample(name);
        let user = find_user(&value, &["userId", "user_id"]);
        assert_eq!(user.as_deref(), Some("alice-4711"), "{name}");
    }
    let express = br#"{"cookie":{},"value":{"userId":"bob"},"expires":1}"#;
    assert_eq!(find_user(express, &["userId"]), None);
}

#[test]
fn path_selects_nested_field() {
    let value = sample("express-own");
    assert_eq!(
        find_user(&value, &["account.id"]).as_deref(),
        Some("alice-4711")
    );
    assert_eq!(find_user(&value, &["account.name"]), None);
    assert_eq!(
        find_user(&value, &["account"]),
        None,
        "an object is not an ID"
    );
    assert_eq!(
        find_user(&sample("php"), &["account.id"]).as_deref(),
        Some("7")
    );

    let email = find_user(&sample("symfony"), &["_security_main.email"]);
    assert_eq!(email.as_deref(), Some("alice@example.com"));
}

#[test]
fn first_configured_field_with_an_id_wins() {
    let value = br#"{"cookie":{},"admin":null,"userId":7,"id":8,"passport":{"user":"alice"}}"#;
    assert_eq!(
        find_user(value, &["admin", "userId", "id"]).as_deref(),
        Some("7")
    );
    assert_eq!(find_user(value, &["admin"]).as_deref(), Some("alice"));
}

/// Laravel 13 can write JSON inside a serialized string.
#[test]
fn detects_user_in_laravel_json_session() {
    let session = r#"{"_token":"x","login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d":4711}"#;
    let value = format!("s:{}:\"{session}\";", session.len());
    let inspection = inspect_with_paths(value.as_bytes(), &[]);
    assert_eq!(inspection.writer, ReadsBeforeWrite);
    assert_eq!(inspection.user.as_deref(), Some("4711"));
}

#[test]
fn paths_resolve_at_any_depth() {
    for (name, path, user) in [
        ("authlib-token", "user.userinfo.name", "bob"),
        ("django-protocol-0", "n", "4711"),
        ("django-protocol-0", "user_id", "mü\\ller€😀"),
        ("express-guide", "passport.user.username", "alice"),
        ("express-openid", "data.userId", "7"),
        ("express-openid", "userId", "7"),
        ("php", "basket.user_id", "bob"),
        ("php-igbinary", "basket.user_id", "bob"),
        ("php-msgpack", "basket.user_id", "bob"),
        ("rails", "nested.warden.user.user.key.0.0", "4712"),
    ] {
        let actual = find_user(&sample(name), &[path]);
        assert_eq!(actual.as_deref(), Some(user), "{name}: {path}");
    }
    let value = format!("{}7{}", "{\"a\":".repeat(64), "}".repeat(64));
    let user = find_user(value.as_bytes(), &[&["a"; 64].join(".")]);
    assert_eq!(user.as_deref(), Some("7"));
}
