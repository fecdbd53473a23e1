//! Scripts from lock libraries and rate limiters, identified by the hash of their source.

use super::stored_sessions::{NIL, OK, TestApp};

#[test]
fn redislock_0_9_lock_is_exclusive() {
    TestApp::with_non_session_keys("redislock-9", &["?"]).assert_replies(&[
        (
            "EVALSHA 80a1b5f2cfccec3b7119ba7721d2127682b691a7 1 l ann1 3 900000",
            OK,
        ),
        (
            "EVALSHA 80a1b5f2cfccec3b7119ba7721d2127682b691a7 1 l bob1 3 900000",
            NIL,
        ),
        (
            "EVALSHA 80a1b5f2cfccec3b7119ba7721d2127682b691a7 1 l ann2 3 900000",
            OK,
        ),
        (
            "EVALSHA a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf 1 l ann1 4999000",
            ":0",
        ),
        (
            "EVALSHA a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf 1 l ann2 4999000",
            ":1",
        ),
        ("TTL l", ":49"),
        (
            "EVALSHA 6484da7d58920897fdc22b7f9afd1a3d47524ea8 1 l bob1",
            ":-3",
        ),
        (
            "EVALSHA cf0e94b2e9ffc7e04395cf88f7583fc309985910 1 l bob1",
            ":0",
        ),
        (
            "EVALSHA cf0e94b2e9ffc7e04395cf88f7583fc309985910 1 l ann2",
            ":1",
        ),
        ("EXISTS l", ":0"),
    ]);
}

#[test]
fn redislock_0_10_locks_all_keys_or_none() {
    TestApp::with_non_session_keys("redislock-10", &["?"]).assert_replies(&[
        (
            "EVALSHA eb0c00d98f6f33b4262419a509002884540f30be 1 a ann 3 900000",
            OK,
        ),
        (
            "EVALSHA eb0c00d98f6f33b4262419a509002884540f30be 2 a b bob 3 900000",
            NIL,
        ),
        ("EXISTS b", ":0"),
        (
            "EVALSHA 5a22d7e8431313862816d4416b5e46dd70fc340d 1 a bob 900000",
            NIL,
        ),
        (
            "EVALSHA 5a22d7e8431313862816d4416b5e46dd70fc340d 1 a ann 7999000",
            OK,
        ),
        (
            "EVALSHA 66e1084c2d842a7e8c271925aae90219fac4e129 1 a ann",
            ":79",
        ),
        (
            "EVALSHA 9470c810040e272ee6c579d8d4331aaf6332a7b1 2 a b ann",
            NIL,
        ),
        (
            "EVALSHA 9470c810040e272ee6c579d8d4331aaf6332a7b1 1 a ann",
            OK,
        ),
        (
            "EVALSHA 66e1084c2d842a7e8c271925aae90219fac4e129 1 a ann",
            NIL,
        ),
    ]);
}

#[test]
fn redsync_detects_a_lost_lock() {
    TestApp::with_non_session_keys("redsync", &["?"]).assert_replies(&[
        (
            "EVALSHA e950836ed1e694540c503ef9972b8de518044d3b 1 l ann",
            ":-1",
        ),
        (
            "EVALSHA d75bb8b5bd13532ddedd17762e772346e39b321e 1 l ann 900000",
            ":0",
        ),
        (
            "EVALSHA b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79 1 l ann 900000",
            ":1",
        ),
        (
            "EVALSHA b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79 1 l bob 900000",
            ":0",
        ),
        (
            "EVALSHA e950836ed1e694540c503ef9972b8de518044d3b 1 l bob",
            ":0",
        ),
        (
            "EVALSHA e950836ed1e694540c503ef9972b8de518044d3b 1 l ann",
            ":1",
        ),
    ]);
}

#[test]
fn redis_py_extends_its_lock() {
    TestApp::with_non_session_keys("redis-py", &["?"]).assert_replies(&[
        ("SET l ann NX PX 3999000", OK),
        (
            "EVALSHA f335028e570b0f7f958d558097d9857b8dd9b09b 1 l bob 1000 0",
            ":0",
        ),
        (
            "EVALSHA f335028e570b0f7f958d558097d9857b8dd9b09b 1 l ann 4000000 0",
            ":1",
        ),
        ("TTL l", ":79"),
        (
            "EVALSHA f335028e570b0f7f958d558097d9857b8dd9b09b 1 l ann 2999000 1",
            ":1",
        ),
        ("TTL l", ":29"),
        (
            "EVALSHA c3f8721cbb97f72bc19e972846bd7aaf91901658 1 l ann",
            ":1",
        ),
    ]);
}

#[test]
fn redlock_returns_the_number_of_affected_keys() {
    TestApp::with_non_session_keys("redlock", &["?"]).assert_replies(&[
        (
            "EVALSHA 96da70f7716f27d278a5218544df37fd8b0a5e4c 2 a b ann 900000",
            ":2",
        ),
        (
            "EVALSHA 96da70f7716f27d278a5218544df37fd8b0a5e4c 1 b ann 900000",
            ":0",
        ),
        (
            "EVALSHA aed6f382e410db8ba7926d4e5e9aab410bf2a78a 2 a b ann 900000",
            ":2",
        ),
        (
            "EVALSHA e4612211c9f8f51c257e26e056b0a654b3187242 3 a b c ann",
            ":2",
        ),
    ]);
}

#[test]
fn rate_limit_window_starts_at_first_hit() {
    TestApp::with_non_session_keys("windows", &["?"]).assert_replies(&[
        (
            "EVALSHA ebd3cc05b1e73798b9e59a5db2d6c5dc10c862cc 1 a 5999",
            ":1",
        ),
        (
            "EVALSHA ebd3cc05b1e73798b9e59a5db2d6c5dc10c862cc 1 a 9999",
            ":2",
        ),
        ("TTL a", ":59"),
        (
            "EVALSHA 628bd136a573a06b346879695681af12ccef300f 1 b 60 5",
            ":5",
        ),
        (
            "EVALSHA a1de965f42e177aa339706bd580f049065eca79a 1 c 3 7999 10 7999",
            "*2\r\n:3\r\n:79",
        ),
        (
            "EVALSHA 6aeb97ed6086dcdeafdc6fda3999a0d0e38ec96a 1 d",
            "*2\r\n$-1\r\n:-2",
        ),
        (
            "EVALSHA 895b92e1712734e1b464999be23953485475357b 1 d 6999000",
            "*2\r\n:1\r\n:69",
        ),
        (
            "EVALSHA 81dbecea94d2d10514719b20ed51faf711529d9d 1 d 1 899000",
            "*2\r\n:2\r\n:899000",
        ),
        (
            "EVALSHA ebd3cc05b1e73798b9e59a5db2d6c5dc10c862cc 1 127.0.0.1|/sign-in 10",
            "-ERR INCR is not supported on session keys",
        ),
        (
            "EVALSHA ebd3cc05b1e73798b9e59a5db2d6c5dc10c862cc 1 a 0",
            "-ERR invalid expire time",
        ),
        (
            "EVALSHA ebd3cc05b1e73798b9e59a5db2d6c5dc10c862cc 0 10",
            "-ERR syntax",
        ),
    ]);
}

#[test]
fn rate_limit_redis_discards_a_count_without_a_ttl() {
    let mut app = TestApp::with_non_session_keys("late-decrements", &["n"]);
    for hit in [
        "EVALSHA 895b92e1712734e1b464999be23953485475357b 1 n 600000",
        "EVALSHA 81dbecea94d2d10514719b20ed51faf711529d9d 1 n 0 600000",
        "EVALSHA 81dbecea94d2d10514719b20ed51faf711529d9d 1 n 1 600000",
    ] {
        app.assert_replies(&[
            ("DECRBY n 5", ":-5"),
            (hit, "*2\r\n:1\r\n"),
            (hit, "*2\r\n:2\r\n"),
            ("DEL n", ":1"),
        ]);
    }
}
