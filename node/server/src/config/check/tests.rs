//! Each test breaks one rule at a time.

use super::*;
use crate::config::{Listen, MemberAddresses};
use curfew_model::domain::Preset;

fn refused(change: impl FnOnce(&mut Config)) -> Vec<String> {
    let mut config = Config::default();
    change(&mut config);
    problems(&config, &|_| "test".to_owned())
        .into_iter()
        .map(|problem| format!("{}: {}", problem.key, problem.message))
        .collect()
}

#[track_caller]
fn assert_refused(needle: &str, change: impl FnOnce(&mut Config)) {
    let refused = refused(change);
    assert!(
        refused.iter().any(|problem| problem.contains(needle)),
        "{needle:?} is not among {refused:?}"
    );
}

fn three(config: &mut Config) {
    let member = |id: u64| MemberAddresses {
        id,
        peer: format!("127.0.0.1:74{id}2").parse().unwrap(),
        api: format!("127.0.0.1:74{id}0").parse().unwrap(),
    };
    config.cluster.peers = (1..=3).map(member).collect();
}

fn set(config: &mut Config, setting: &str, value: u64) {
    config.policy.0.set_number(setting, Some(value));
}

#[test]
fn defaults_and_three_node_cluster_are_valid() {
    assert_eq!(refused(|_| {}), Vec::<String>::new());
    assert_eq!(refused(three), Vec::<String>::new());
    assert_eq!(
        refused(|config| config.policy.0.preset = Some(Preset::Aal2)),
        Vec::<String>::new()
    );
    assert_eq!(
        refused(|config| config.policy.0.preset = Some(Preset::Aal3)),
        Vec::<String>::new()
    );
}

#[test]
fn public_listener_needs_tls() {
    let everywhere = Listen("0.0.0.0:7400".parse().unwrap());
    assert_refused("set api.behind_tls_proxy = true", |config| {
        config.api.listen = everywhere
    });
    assert_refused("set admin.behind_tls_proxy = true", |config| {
        config.admin.listen = everywhere
    });
    assert_refused("api.advertise: must be set", |config| {
        (config.api.listen, config.api.behind_tls_proxy) = (everywhere, true)
    });
    assert_eq!(
        refused(|config| {
            (config.api.listen, config.api.behind_tls_proxy) = (everywhere, true);
            config.api.advertise = Some("id.example.org:443".parse().unwrap());
        }),
        Vec::<String>::new()
    );
}

#[test]
fn certificate_and_key_open_a_listener_together() {
    let everywhere = Listen("0.0.0.0:7401".parse().unwrap());
    let file = || Some("server.pem".into());
    assert_eq!(
        refused(|config| {
            (
                config.admin.listen,
                config.admin.certificate_file,
                config.admin.private_key_file,
            ) = (everywhere, file(), file());
        }),
        Vec::<String>::new()
    );
    assert_refused(
        "admin.private_key_file: must be set together with admin.certificate_file",
        |config| config.admin.certificate_file = file(),
    );
    assert_refused(
        "api.certificate_file: must be set together with api.private_key_file",
        |config| config.api.private_key_file = file(),
    );
}

#[test]
fn sentinel_needs_addresses_that_clients_reach() {
    let refused = |text, listen: &str, change: fn(&mut Config)| {
        assert_refused(text, |config| {
            config.redis.listen = Some(Listen::loopback(7406));
            config.sentinel.listen = Some(Listen(listen.parse().unwrap()));
            change(config);
        });
    };
    refused("redis.listen: must be set", "127.0.0.1:7407", |it| {
        it.redis.listen = None
    });
    refused("sentinel.names", "127.0.0.1:7407", |it| {
        it.sentinel.names.clear()
    });
    refused("its own port", "127.0.0.1:7406", |_| {});
    refused("is not encrypted", "10.0.0.1:7407", |it| {
        it.redis.advertise = "a:1".parse().ok()
    });
    refused("send them to 127.0.0.1:7406", "10.0.0.1:7407", |it| {
        it.redis.behind_tls_proxy = true
    });
}

#[test]
fn redis_listener_follows_the_same_rules() {
    let everywhere = Some(Listen("0.0.0.0:7406".parse().unwrap()));
    assert_refused("set redis.behind_tls_proxy = true", |config| {
        config.redis.listen = everywhere
    });
    assert_refused("is also the value of api.listen", |config| {
        config.redis.listen = Some(config.api.listen)
    });
    assert_refused("redis.user_fields: must be at most 16 names", |config| {
        config.redis.user_fields = vec!["user id".to_owned()]
    });
    assert_eq!(
        refused(|config| {
            (config.redis.listen, config.redis.behind_tls_proxy) = (everywhere, true);
            config.redis.user_fields = vec!["userId".to_owned()];
        }),
        Vec::<String>::new()
    );
}

fn machines(config: &mut Config) {
    let member = |id: u64| MemberAddresses {
        id,
        peer: format!("10.0.0.{id}:7402").parse().unwrap(),
        api: "127.0.0.1:7400".parse().unwrap(),
    };
    config.cluster.peers = (1..=3).map(member).collect();
}

#[test]
fn peers_on_other_machines_are_reachable() {
    let everywhere = Listen("0.0.0.0:7402".parse().unwrap());
    assert_eq!(refused(machines), Vec::<String>::new());
    let mut config = Config::default();
    machines(&mut config);
    assert_eq!(config.peer_listen(), everywhere);
    assert_refused(
        "peer.advertise: must be set when peer.listen is 0.0.0.0:7402",
        |config| config.peer.listen = Some(everywhere),
    );
    assert_refused(
        "peer.listen: 127.0.0.1:7402 is loopback, but the other nodes connect to 10.0.0.1:7402",
        |config| {
            machines(config);
            config.peer.listen = Some(Listen::loopback(7402));
        },
    );
    assert_refused(
        "cluster.join: 127.0.0.1:7402 is loopback, and node-4:7402 is not",
        |config| {
            config.cluster.join = vec!["node-4:7402".parse().unwrap()];
        },
    );
    assert_refused(
        "cluster.peers: 127.0.0.1:7412 is loopback, and node-9:1 is not",
        |config| {
            three(config);
            config.cluster.peers[2].peer = "node-9:1".parse().unwrap();
        },
    );
    assert_eq!(
        refused(|config| {
            config.peer.advertise = Some("node-1.example:7402".parse().unwrap());
            config.cluster.join = vec!["[fd00::4]:7402".parse().unwrap()];
        }),
        Vec::<String>::new()
    );
}

#[test]
fn members_are_told_apart() {
    assert_refused("not this node, whose node.id is 4", |config| {
        three(config);
        config.node.id = 4;
    });
    assert_refused("id 2 is zero or listed twice", |config| {
        three(config);
        config.cluster.peers[2].id = 2;
    });
    assert_refused("127.0.0.1:7412 is listed twice", |config| {
        three(config);
        config.cluster.peers[2].peer = config.cluster.peers[0].peer.clone();
    });
    assert_refused(
        "is not the address of this node in cluster.peers",
        |config| {
            three(config);
            config.peer.advertise = Some("127.0.0.1:9999".parse().unwrap());
        },
    );
    assert_refused("cannot be set together with cluster.peers", |config| {
        three(config);
        config.cluster.join = vec!["127.0.0.1:9".parse().unwrap()];
    });
    assert_refused("own address", |config| {
        config.cluster.join = vec!["127.0.0.1:7402".parse().unwrap()]
    });
    let list_for_all = ["127.0.0.1:7402", "127.0.0.1:7412"].map(|address| address.parse().unwrap());
    assert_eq!(
        refused(|config| config.cluster.join = list_for_all.into()),
        Vec::<String>::new()
    );
    assert_refused(
        "admin.listen: 127.0.0.1:7400 is also the value of api.listen",
        |config| config.admin.listen = config.api.listen,
    );
}

#[test]
fn max_staleness_covers_a_change_of_leader() {
    assert_refused(
        "raft.refresh_interval_ms (100) + feed.heartbeat_ms (250) + a leader election (2 x raft.election_max_ms + 100 = 700) add up to 1050",
        |config| {
            set(config, "max_staleness_ms", 1_049);
        },
    );
    assert_eq!(
        refused(|config| set(config, "max_staleness_ms", 1_050)),
        Vec::<String>::new()
    );
    assert_refused(
        "raft.election_min_ms: must be 160 to 60000, not 150",
        |config| config.raft.heartbeat_ms = 80,
    );
    assert_refused(
        "raft.election_max_ms: must be 151 to 120000, not 150",
        |config| config.raft.election_max_ms = 150,
    );
}

#[test]
fn lifetimes_hold_together() {
    assert_refused(
        "policy.jwt_ttl_seconds: must be 10 to 3600, not 9",
        |config| set(config, "jwt_ttl_seconds", 9),
    );
    assert_refused("policy.leeway_seconds: must be 0 to 30, not 31", |config| {
        set(config, "leeway_seconds", 31)
    });
    assert_refused(
        "policy.idle_timeout_seconds: 599 is less than twice jwt_ttl_seconds",
        |config| set(config, "idle_timeout_seconds", 599),
    );
    assert_refused(
        "policy.idle_timeout_seconds: 700 is above idle_timeout_max_seconds (650)",
        |config| {
            set(config, "idle_timeout_seconds", 700);
            set(config, "idle_timeout_max_seconds", 650);
        },
    );
    assert_refused(
        "policy.session_ttl_seconds: 200 is above session_ttl_max_seconds (100)",
        |config| {
            set(config, "session_ttl_seconds", 200);
            set(config, "session_ttl_max_seconds", 100);
        },
    );
    assert_refused(
        "policy.session_ttl_seconds: preset aal3 allows at most 43200",
        |config| {
            config.policy.0.preset = Some(Preset::Aal3);
            set(config, "session_ttl_seconds", 43_201);
        },
    );
    assert_refused(
        "policy.idle_timeout_seconds: preset aal3 allows at most 900",
        |config| {
            config.policy.0.preset = Some(Preset::Aal3);
            set(config, "idle_timeout_seconds", 901);
        },
    );
    assert_refused(
        "policy.sessions_per_user_max: must be 1 to 10000, not 0",
        |config| set(config, "sessions_per_user_max", 0),
    );
}

#[test]
fn names_in_every_jwt_are_well_formed() {
    for wrong in [
        "",
        "ftp://x",
        "https://",
        "https://a b",
        "https://x?y",
        "https://x#y",
        "curfew",
    ] {
        assert_refused("cluster.issuer", |config| {
            config.cluster.issuer = Some(wrong.to_owned())
        });
    }
    assert_refused("cluster.default_audience", |config| {
        config.cluster.default_audience = Some(String::new())
    });
    assert_refused("log.level", |config| {
        config.log.level = "loud=very=".to_owned()
    });
}

#[test]
fn huge_numbers_do_not_overflow_the_checks() {
    refused(|config| {
        config.raft.heartbeat_ms = u64::MAX;
        config.raft.election_min_ms = u64::MAX;
        config.raft.election_max_ms = u64::MAX;
        config.raft.refresh_interval_ms = u64::MAX;
        config.feed.heartbeat_ms = u64::MAX;
        set(config, "max_staleness_ms", u64::MAX);
        set(config, "jwt_ttl_seconds", u64::MAX);
        set(config, "session_ttl_seconds", u64::MAX);
        set(config, "idle_timeout_seconds", u64::MAX);
    });
}
