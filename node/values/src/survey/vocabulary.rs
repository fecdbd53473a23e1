//! Words that programmers commonly use in keys. Any other word may be data, such as a username.

const SESSIONS: &str =
    "sess session sessions sid phpsessid mwsession simplesamlphpsession ticket tickets";

/// Words that may indicate a credential.
const CREDENTIALS: &str = "access accesstoken auth grant login logins oauth oauth2 oidc refresh refreshtoken remember sso token tokens";

const LOCKS: &str = "lock locks mutex redlock";

const COUNTERS: &str = "attempts count counter counters hits limit limiter limits rate ratelimit \
    ratelimiter rl rlflx throttle throttler";

const ONE_TIME: &str = "authorizationcode captcha nonce otp verification verifications";

/// Words for records that an application stores permanently.
const RECORDS: &str = "account accounts article articles authenticator category client clients comment \
    comments config customer customers document documents email emails feature features file files \
    flag flags group groups index invoice item items member members message messages note notes order \
    orders org organization page pages permission permissions post posts preferences prefs product \
    products profile profiles project projects record records role roles setting settings stats team \
    teams tenant user username users";

/// Words that add no meaning after a word like `session`, as in `session:data`.
const FILLERS: &str = "cache cached data db id key keys storage store";

const OTHERS: &str = "active api app application authjs basket beaker before better by cart carts code \
    connect contrib csrf database dev development device django express fastapi fastify flask forgejo gitea \
    interaction invite ip job jobs keyv koa laravel next nextauth password php phpredis prod production proxy queue \
    rack rails redis reset revoked scs sf simplesamlphp spring staging state symfony task tasks test uid unstorage \
    v1 v2 verify web";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum WordCategory {
    Session,
    Credential,
    Lock,
    Counter,
    OneTime,
    Record,
    Filler,
    Other,
}

/// Returns `None` for an unknown word, which may be data.
pub(super) fn categorize(word: &[u8]) -> Option<WordCategory> {
    let lists = [
        (SESSIONS, WordCategory::Session),
        (CREDENTIALS, WordCategory::Credential),
        (LOCKS, WordCategory::Lock),
        (COUNTERS, WordCategory::Counter),
        (ONE_TIME, WordCategory::OneTime),
        (RECORDS, WordCategory::Record),
        (FILLERS, WordCategory::Filler),
        (OTHERS, WordCategory::Other),
    ];
    let is_word = |known: &str| known.as_bytes().eq_ignore_ascii_case(word);
    let (_, category) = lists
        .iter()
        .find(|(list, _)| list.split(' ').any(is_word))?;
    Some(*category)
}
