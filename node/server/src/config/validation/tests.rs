//! Each test breaks one rule at a time.

use super::*;
use crate::config::{ListenAddress, MemberAddresses};
use curfew_model::domain::Preset;

fn validation_errors(change: impl FnOnce(&mut Config)) -> Vec<String> {
    let mut config = Config::default();
    change(&mut config);
    validate(&config, &|_| "test".to_owned())
        .into_iter()
        .map(|problem| format!("{}: {}", problem.key, problem.message))
        .collect()
}

#[track_caller]
fn assert_rejected(needle: &str, change: impl FnOnce(&mut Config)) {
    let errors = validation_errors(change);
    assert!(
        errors.iter().any(|problem| problem.contains(needle)),
        "{needle:?} is not among {errors:?}"
    );
}

fn set_loopback_peers(config: &mut Config) {
    let member = |id: u64| MemberAddresses {
        id,
        peer: format!("127.0.0.1:74{id}2").parse().unwrap(),
        api: format!("127.0.0.1:74{id}0").parse().unwrap(),
    };
    config.cluster.peers = (1..=3).map(member).collect();
}

fn set_policy(config: &mut Config, setting: &str, value: u64) {
    config.policy.0.set_number(setting, Some(value));
}

#[test]
fn defaults_and_three_node_cluster_are_valid() {
    assert_eq!(validation_errors(|_| {}), Vec::<String>::new());
    assert_eq!(validation_errors(set_loopback_peers), Vec::<String>::new());
    assert_eq!(
        validation_errors(|config| config.policy.0.preset = Some(Preset::Aal2)),
        Vec::<String>::new()
    );
    assert_eq!(
        validation_errors(|config| config.policy.0.preset = Some(Preset::Aal3)),
        Vec::<String>::new()
    );
}

#[test]
fn public_listener_needs_tls() {
    let all_interfaces = ListenAddress("0.0.0.0:7400".parse().unwrap());
    assert_rejected("set api.behind_tls_proxy = true", |config| {
        config.api.listen = all_interfaces
    });
    assert_rejected("set admin.behind_tls_proxy = true", |config| {
        config.admin.listen = all_interfaces
    });
    assert_rejected("api.advertise: must be set", |config| {
        config.api.listen = all_interfaces;
        config.api.behind_tls_proxy = true;
    });
    assert_eq!(
        validation_errors(|config| {
            (config.api.listen, config.api.behind_tls_proxy) = (all_interfaces, true);
            config.api.advertise = Some("id.example.org:443".parse().unwrap());
        }),
        Vec::<String>::new()
    );
}

#[test]
fn certificate_and_key_must_be_set_together() {
    let all_interfaces = ListenAddress("0.0.0.0:7401".parse().unwrap());
    let file = || Some("server.pem".into());
    assert_eq!(
        validation_errors(|config| {
            (
                config.admin.listen,
                config.admin.certificate_file,
                config.admin.private_key_file,
            ) = (all_interfaces, file(), file());
        }),
        Vec::<String>::new()
    );
    assert_rejected(
        "admin.private_key_file: must be set together with admin.certificate_file",
        |config| config.admin.certificate_file = file(),
    );
    assert_rejected(
        "api.certificate_file: must be set together with api.private_key_file",
        |config| config.api.private_key_file = file(),
    );
}

#[test]
fn sentinel_requires_reachable_addresses() {
    let assert_error = |text, listen: &str, change: fn(&mut Config)| {
        assert_rejected(text, |config| {
            config.redis.listen = Some(ListenAddress::loopback(7406));
            config.sentinel.listen = Some(ListenAddress(listen.parse().unwrap()));
            change(config);
        });
    };
    assert_error("redis.listen: must be set", "127.0.0.1:7407", |config| {
        config.redis.listen = None
    });
    assert_error("sentinel.names", "127.0.0.1:7407", |config| {
        config.sentinel.names.clear()
    });
    assert_error("its own port", "127.0.0.1:7406", |_| {});
    assert_error("is not encrypted", "10.0.0.1:7407", |config| {
        config.redis.advertise = "a:1".parse().ok()
    });
    assert_error("send them to 127.0.0.1:7406", "10.0.0.1:7407", |config| {
        config.redis.behind_tls_proxy = true
    });
}

#[test]
fn redis_settings_are_validated() {
    let all_interfaces = Some(ListenAddress("0.0.0.0:7406".parse().unwrap()));
    assert_rejected("set redis.behind_tls_proxy = true", |config| {
        config.redis.listen = all_interfaces
    });
    assert_rejected("is also the value of api.listen", |config| {
        config.redis.listen = Some(config.api.listen)
    });
    assert_rejected("redis.user_fields: must be at most 16 names", |config| {
        config.redis.user_fields = vec!["user id".to_owned()]
    });
    assert_eq!(
        validation_errors(|config| {
            (config.redis.listen, config.redis.behind_tls_proxy) = (all_interfaces, true);
            config.redis.user_fields = vec!["userId".to_owned()];
        }),
        Vec::<String>::new()
    );
}

fn set_remote_peers(config: &mut Config) {
    let member = |id: u64| MemberAddresses {
        id,
        peer: format!("10.0.0.{id}:7402").parse().unwrap(),
        api: "127.0.0.1:7400".parse().unwrap(),
    };
    config.cluster.peers = (1..=3).map(member).collect();
}

#[test]
fn remote_peers_require_non_loopback_addresses() {
    let all_interfaces = ListenAddress("0.0.0.0:7402".parse().unwrap());
    assert_eq!(validation_errors(set_remote_peers), Vec::<String>::new());
    let mut config = Config::default();
    set_remote_peers(&mut config);
    assert_eq!(config.peer_listen(), all_interfaces);
    assert_rejected(
        "peer.advertise: must be set when peer.listen is 0.0.0.0:7402",
        |config| config.peer.listen = Some(all_interfaces),
    );
    assert_rejected(
        "peer.listen: 127.0.0.1:7402 is loopback, but the other nodes connect to 10.0.0.1:7402",
        |config| {
            set_remote_peers(config);
            config.peer.listen = Some(ListenAddress::loopback(7402));
        },
    );
    assert_rejected(
        "cluster.join: 127.0.0.1:7402 is loopback, and node-4:7402 is not",
        |config| {
            config.cluster.join = vec!["node-4:7402".parse().unwrap()];
        },
    );
    assert_rejected(
        "cluster.peers: 127.0.0.1:7412 is loopback, and node-9:1 is not",
        |config| {
            set_loopback_peers(config);
            config.cluster.peers[2].peer = "node-9:1".parse().unwrap();
        },
    );
    assert_eq!(
        validation_errors(|config| {
            config.peer.advertise = Some("node-1.example:7402".parse().unwrap());
            config.cluster.join = vec!["[fd00::4]:7402".parse().unwrap()];
        }),
        Vec::<String>::new()
    );
}

#[test]
fn member_ids_and_addresses_must_be_unique() {
    assert_rejected("not this node, whose node.id is 4", |config| {
        set_loopback_peers(config);
        config.node.id = 4;
    });
    assert_rejected("id 2 is zero or listed twice", |config| {
        set_loopback_peers(config);
        config.cluster.peers[2].id = 2;
    });
    assert_rejected("127.0.0.1:7412 is listed twice", |config| {
        set_loopback_peers(config);
        config.cluster.peers[2].peer = config.cluster.peers[0].peer.clone();
    });
    assert_rejected(
        "is not the address of this node in cluster.peers",
        |config| {
            set_loopback_peers(config);
            config.peer.advertise = Some("127.0.0.1:9999".parse().unwrap());
        },
    );
    let unlisted_node_errors = validation_errors(|config| {
        set_loopback_peers(config);
        config.node.id = 7;
        config.cluster.join = vec!["127.0.0.1:9".parse().unwrap()];
    });
    assert!(unlisted_node_errors.is_empty(), "{unlisted_node_errors:?}");
    assert_rejected("own address", |config| {
        config.cluster.join = vec!["127.0.0.1:7402".parse().unwrap()]
    });
    let shared_list = ["127.0.0.1:7402", "127.0.0.1:7412"].map(|address| address.parse().unwrap());
    assert_eq!(
        validation_errors(|config| config.cluster.join = shared_list.into()),
        Vec::<String>::new()
    );
    assert_rejected(
        "admin.listen: 127.0.0.1:7400 is also the value of api.listen",
        |config| config.admin.listen = config.api.listen,
    );
}

#[test]
fn max_staleness_must_cover_failover() {
    assert_rejected(
        "raft.refresh_interval_ms (100) + feed.heartbeat_ms (250) + a leader election (2 x raft.election_max_ms + 100 = 700) add up to 1050",
        |config| {
            set_policy(config, "max_staleness_ms", 1_049);
        },
    );
    assert_eq!(
        validation_errors(|config| set_policy(config, "max_staleness_ms", 1_050)),
        Vec::<String>::new()
    );
    assert_rejected(
        "raft.election_min_ms: must be 160 to 60000, not 150",
        |config| config.raft.heartbeat_ms = 80,
    );
    assert_rejected(
        "raft.election_max_ms: must be 151 to 120000, not 150",
        |config| config.raft.election_max_ms = 150,
    );
}

#[test]
fn inconsistent_lifetimes_are_rejected() {
    assert_rejected(
        "policy.jwt_ttl_seconds: must be 10 to 3600, not 9",
        |config| set_policy(config, "jwt_ttl_seconds", 9),
    );
    assert_rejected("policy.leeway_seconds: must be 0 to 30, not 31", |config| {
        set_policy(config, "leeway_seconds", 31)
    });
    assert_rejected(
        "policy.idle_timeout_seconds: 599 is less than twice jwt_ttl_seconds",
        |config| set_policy(config, "idle_timeout_seconds", 599),
    );
    assert_rejected(
        "policy.idle_timeout_seconds: 700 is above idle_timeout_max_seconds (650)",
        |config| {
            set_policy(config, "idle_timeout_seconds", 700);
            set_policy(config, "idle_timeout_max_seconds", 650);
        },
    );
    assert_rejected(
        "policy.session_ttl_seconds: 200 is above session_ttl_max_seconds (100)",
        |config| {
            set_policy(config, "session_ttl_seconds", 200);
            set_policy(config, "session_ttl_max_seconds", 100);
        },
    );
    assert_rejected(
        "policy.session_ttl_seconds: preset aal3 allows at most 43200",
        |config| {
            config.policy.0.preset = Some(Preset::Aal3);
            set_policy(config, "session_ttl_seconds", 43_201);
        },
    );
    assert_rejected(
        "policy.idle_timeout_seconds: preset aal3 allows at most 900",
        |config| {
            config.policy.0.preset = Some(Preset::Aal3);
            set_policy(config, "idle_timeout_seconds", 901);
        },
    );
    assert_rejected(
        "policy.sessions_per_user_max: must be 1 to 10000, not 0",
        |config| set_policy(config, "sessions_per_user_max", 0),
    );
}

#[test]
fn invalid_issuer_audience_or_log_level_is_rejected() {
    for invalid in [
        "",
        "ftp://x",
        "https://",
        "https://a b",
        "https://x?y",
        "https://x#y",
        "curfew",
    ] {
        assert_rejected("cluster.issuer", |config| {
            config.cluster.issuer = Some(invalid.to_owned())
        });
    }
    assert_rejected("cluster.default_audience", |config| {
        config.cluster.default_audience = Some(String::new())
    });
    assert_rejected("log.level", |config| {
        config.log.level = "loud=very=".to_owned()
    });
}

#[test]
fn huge_numbers_do_not_overflow_the_checks() {
    validation_errors(|config| {
        config.raft.heartbeat_ms = u64::MAX;
        config.raft.election_min_ms = u64::MAX;
        config.raft.election_max_ms = u64::MAX;
        config.raft.refresh_interval_ms = u64::MAX;
        config.feed.heartbeat_ms = u64::MAX;
        set_policy(config, "max_staleness_ms", u64::MAX);
        set_policy(config, "jwt_ttl_seconds", u64::MAX);
        set_policy(config, "session_ttl_seconds", u64::MAX);
        set_policy(config, "idle_timeout_seconds", u64::MAX);
    });
}
