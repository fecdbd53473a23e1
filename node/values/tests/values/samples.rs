//! Tests user and framework detection on sample sessions.

use curfew_values::Reading;
use curfew_values::Writer::{self, *};

use super::{inspect_with, sample, user_in};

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
    ("laravel", ReadsOnItsConnection, Some("4711")),
    ("laravel-admin", ReadsOnItsConnection, Some("admin:4711")),
    ("laravel-encrypted", ReadsOnItsConnection, None),
    ("laravel-igbinary", ReadsOnItsConnection, Some("4711")),
    ("laravel-lz4", ReadsOnItsConnection, Some("4711")),
    ("laravel-lzf", ReadsOnItsConnection, Some("4711")),
    ("laravel-lzf-igbinary", ReadsOnItsConnection, Some("4711")),
    ("laravel-serializer", ReadsOnItsConnection, Some("4711")),
    ("laravel-text", ReadsOnItsConnection, Some("alice-4711")),
    ("laravel-two-guards", ReadsOnItsConnection, Some("4711")),
    ("laravel-visitor", ReadsOnItsConnection, None),
    ("laravel-zstd", ReadsOnItsConnection, Some("4711")),
    ("php", ReadsOnItsConnection, None),
    ("php-binary", ReadsOnItsConnection, None),
    ("php-igbinary", ReadsOnItsConnection, None),
    ("php-msgpack", ReadsOnItsConnection, None),
    ("php-number", ReadsOnItsConnection, None),
    ("php-serialize", ReadsOnItsConnection, None),
    ("php-visitor", ReadsOnItsConnection, None),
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
    ("roundcube", ReadsOnItsConnection, Some("4711")),
    ("roundcube-visitor", ReadsOnItsConnection, None),
    ("scs", NewKeyIfEmpty, None),
    ("scs-visitor", NewKeyIfEmpty, None),
    ("symfony", ReadsOnItsConnection, Some("4711")),
    ("symfony-memory", ReadsOnItsConnection, Some("alice-4711")),
    ("symfony-switch", ReadsOnItsConnection, Some("4711")),
    ("symfony-visitor", ReadsOnItsConnection, None),
    ("yar", Unknown, None),
    ("yii", ReadsOnItsConnection, Some("alice-4711")),
];

#[test]
fn each_framework_is_understood() {
    for &(name, writer, user) in SAMPLES {
        let found = inspect_with(&sample(name), &[]);
        let is_unreadable = matches!(name, "django-lzma" | "laravel-encrypted");
        assert_eq!(found.reading != Reading::Read, is_unreadable, "{name}");
        assert_eq!(found.writer, writer, "{name}");
        assert_eq!(found.user.as_deref(), user, "{name}");
    }
}

#[test]
fn configured_fields_name_the_user() {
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
            user_in(&value, &["user_id"]).as_deref(),
            Some(user),
            "{name}"
        );
        assert_eq!(user_in(&value, &["userid"]), None, "{name}");
    }
}

#[test]
fn session_in_an_envelope_has_its_fields() {
    for name in ["aiohttp", "keyv", "pyramid", "yar"] {
        let value = sample(name);
        let user = user_in(&value, &["userId", "user_id"]);
        assert_eq!(user.as_deref(), Some("alice-4711"), "{name}");
    }
    let express = br#"{"cookie":{},"value":{"userId":"bob"},"expires":1}"#;
    assert_eq!(user_in(express, &["userId"]), None);
}

#[test]
fn path_names_a_field_in_a_field() {
    let value = sample("express-own");
    assert_eq!(
        user_in(&value, &["account.id"]).as_deref(),
        Some("alice-4711")
    );
    assert_eq!(user_in(&value, &["account.name"]), None);
    assert_eq!(user_in(&value, &["account"]), None, "an object is no user");
    assert_eq!(
        user_in(&sample("php"), &["account.id"]).as_deref(),
        Some("7")
    );

    let email = user_in(&sample("symfony"), &["_security_main.email"]);
    assert_eq!(email.as_deref(), Some("alice@example.com"));
}

#[test]
fn first_configured_field_with_an_id_decides() {
    let value = br#"{"cookie":{},"admin":null,"userId":7,"id":8,"passport":{"user":"alice"}}"#;
    assert_eq!(
        user_in(value, &["admin", "userId", "id"]).as_deref(),
        Some("7")
    );
    assert_eq!(user_in(value, &["admin"]).as_deref(), Some("alice"));
}

/// Laravel 13 can write JSON inside a serialized string.
#[test]
fn json_of_laravel_names_the_user() {
    let session = r#"{"_token":"x","login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d":4711}"#;
    let value = format!("s:{}:\"{session}\";", session.len());
    let found = inspect_with(value.as_bytes(), &[]);
    assert_eq!(found.writer, ReadsOnItsConnection);
    assert_eq!(found.user.as_deref(), Some("4711"));
}

#[test]
fn path_has_any_depth() {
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
        let found = user_in(&sample(name), &[path]);
        assert_eq!(found.as_deref(), Some(user), "{name}: {path}");
    }
    let value = format!("{}7{}", "{\"a\":".repeat(64), "}".repeat(64));
    let user = user_in(value.as_bytes(), &[&["a"; 64].join(".")]);
    assert_eq!(user.as_deref(), Some("7"));
}
