//! The field names that applications commonly use for the user, the browser, and the IP address.
//!
//! The names in these lists are lowercase, with `_`, `-`, and `.` removed.

use std::iter::successors;
use std::net::IpAddr;

use super::vocabulary::{WordCategory, categorize};
use crate::field_names::SPRING_ATTRIBUTE_PREFIX;
use crate::fields::Value;

/// Words that may precede a user field's name, like `current` in `currentUser`.
const QUALIFIERS: &str = "admin auth authenticated current local logged loggedin login oidc \
    passport sess session signedin";

/// The path of Spring Security's user object.
const SPRING_PRINCIPAL: &str = "springsecuritycontextauthenticationprincipal";

/// Whole paths that hold a user ID, best first. Fields inside forms or flash messages don't match.
const USER_IDS: &str = "userid iduser useruserid uid useruid useruuid userpk usersub sub \
    accountid memberid customerid identityid authid loginid adminid staffid personid loggedinas \
    glpiid aiohttpsecurity contextactorid user account member";
/// Paths that hold a username. MediaWiki needs `metadata.userName`: its anonymous `userId` is 0.
const USER_NAMES: &str = "userusername userlocalusername userlogin useremail username accountusername accountemail \
    metadatausername dollogin ipamusername";

/// Other paths consist of an object, optional containers, and a field: `userInfo.claims.sub`.
const OBJECTS: &str = "user account auth authentication identity logindetails principal";
const CONTAINERS: &str =
    "*attributes attributes claims credentials data details fields info local profile storage";
const ID_FIELDS: &str = "userid uid id uuid guid pk sub homeaccountid";
const NAME_FIELDS: &str = "username login loginname edupersonprincipalname email mail";

/// Names that identify a user only alongside a login flag, because forms also use them.
const AMBIGUOUS_NAMES: &str = "login loginname loginusername email name";
const LOGIN_FLAGS: &str = "loginok loggedin isloggedin logged islogged islogin authenticated \
    isauthenticated isauth signedin issignedin userloggedin userisloggedin isuserloggedin";

/// Prefixes that indicate an unfinished login or someone other than the logged-in user.
const OTHER_USERS: &str = "ab analytics anon anonymous attempted basket cart challenge chat \
    checkout confirm contact db default edit error errors failed filter forgot from ftp ga get \
    guest has impersonated invite invited is last mfa new oauth original params partial pending \
    pre prev previous query referrer reg register registration remember remembered request reset \
    saved search selected show signup smtp sort target temp tfa tmp to totp track tracking twofa \
    unverified verify view viewed visitor webauthn wizard";

/// The user field of mod_auth_openidc. The name is not distinctive, so it is recognized only
/// alongside a login's claims.
pub(super) const OPENIDC_USER: &str = "r";

const BROWSERS: &str = "ua agent browser device";
const ADDRESSES: &str = "ip ipaddr ipaddress addr address clientip remoteip userip lastip \
    loginip remoteaddr remoteaddress";

/// Groups that contain user input.
const FORMS: &str = "form formdata flash flashes old oldinput input";

const OTHERS: &str = "id name email role roles path secure maxage login";

/// How likely a path is to identify the user. Lower is better.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UserRank {
    pub(super) needs_flag: bool,
    /// The path has an unknown prefix, as in `pwg_uid`, or is as vague as `id`.
    pub(super) is_guess: bool,
    /// The field is a name or an email address, which is less stable than an ID.
    pub(super) is_name: bool,
    position: usize,
}

pub(super) fn user_rank(path: &[String]) -> Option<UserRank> {
    let joined = path.join(".");
    let joined = joined.strip_suffix(".0").unwrap_or(&joined);
    let normalized = normalize(joined);
    let guess = |rank| UserRank {
        is_guess: true,
        ..rank
    };
    match (
        normalized.strip_prefix(SPRING_PRINCIPAL),
        word_position(AMBIGUOUS_NAMES, &normalized),
    ) {
        // A string principal may be anonymous or may have been typed into a form.
        (Some(""), _) => None,
        (Some(field), _) => known_rank(&format!("user{field}")),
        (_, Some(position)) => Some(guess(UserRank {
            needs_flag: true,
            position,
            ..UserRank::default()
        })),
        _ if joined == "id" => Some(guess(UserRank::default())),
        _ => known_rank(&normalized)
            .or_else(|| known_rank(&strip_application_prefix(joined)?).map(guess)),
    }
}

fn known_rank(normalized: &str) -> Option<UserRank> {
    let rank = |ids, names, text, offset: usize| {
        let id = word_position(ids, text);
        let position = offset + id.or_else(|| word_position(names, text))?;
        Some(UserRank {
            is_name: id.is_none(),
            position,
            ..UserRank::default()
        })
    };
    let ranks = strip_words(QUALIFIERS, normalized).flat_map(|rest| {
        let fields = strip_word(OBJECTS, rest).flat_map(|rest| strip_words(CONTAINERS, rest));
        let ranks = fields.filter_map(|field| rank(ID_FIELDS, NAME_FIELDS, field, USER_IDS.len()));
        ranks.chain(rank(USER_IDS, USER_NAMES, rest, 0))
    });
    ranks.min()
}

/// Removes the first word of a path, if that word could be the name of the application.
fn strip_application_prefix(path: &str) -> Option<String> {
    let path = path
        .trim_start_matches(SPRING_ATTRIBUTE_PREFIX)
        .trim_start_matches('_');
    let end = (path.find(['_', '-', '.'])).or_else(|| path.find(char::is_uppercase))?;
    let prefix = normalize(&path[..end]);
    let rest = normalize(&path[end..]);
    let allowed_prefixes = if prefix == "*" {
        "auth"
    } else {
        "user uid auth current logged sess"
    };
    let is_other = FORMS.split(' ').any(|word| prefix.ends_with(word))
        || word_position(OTHER_USERS, &prefix).is_some()
        || path[..end].contains(char::is_uppercase)
            && strip_word(OTHER_USERS, &prefix).next().is_some()
        || matches!(
            categorize(prefix.as_bytes()),
            Some(WordCategory::Record | WordCategory::OneTime)
        );
    (!is_other && strip_word(allowed_prefixes, &rest).next().is_some()).then_some(rest)
}

/// Yields the rest of `text` for each listed word that it starts with.
fn strip_word<'t>(list: &'static str, text: &'t str) -> impl Iterator<Item = &'t str> {
    list.split(' ').filter_map(|word| text.strip_prefix(word))
}

/// Yields `text`, then each remainder as listed words are stripped from its start.
fn strip_words<'t>(list: &'static str, text: &'t str) -> impl Iterator<Item = &'t str> {
    successors(Some(text), move |rest| {
        strip_word(list, rest).min_by_key(|rest| rest.len())
    })
}

pub(super) fn is_login_flag(name: &str) -> bool {
    word_position(LOGIN_FLAGS, &normalize(name)).is_some()
}

pub(super) fn is_browser(path: &[String], value: Value) -> bool {
    // RFC 9110: a user agent begins with a product and its version.
    let has_product = |text: String| {
        text.split_once('/').is_some_and(|(product, version)| {
            product.starts_with(char::is_alphabetic) && version.starts_with(char::is_numeric)
        })
    };
    leaf_name(path).is_some_and(|name| is_browser_name(&name))
        && short_text(value).is_some_and(has_product)
}

pub(super) fn is_address(path: &[String], value: Value) -> bool {
    leaf_name(path).is_some_and(|name| word_position(ADDRESSES, &name).is_some())
        && short_text(value).is_some_and(|address| address.parse::<IpAddr>().is_ok())
}

/// Detects a JWT by its prefix, which is `{"` in Base64.
pub(super) fn may_be_id_token(path: &[String], value: Value) -> bool {
    let is_other_token = |name: &str| name.contains("access") || name.contains("refresh");
    let names_other_token = |name: &String| is_other_token(&normalize(name));
    let is_jwt = |bytes: &[u8]| bytes.starts_with(b"eyJ");
    value.raw_bytes().is_some_and(is_jwt)
        && leaf_name(path).is_some()
        && !path.iter().any(names_other_token)
}

/// Whether this is a well-known field name, and therefore not user data.
pub(super) fn is_common_name(name: &str) -> bool {
    let name = normalize(name);
    let lists = [USER_IDS, USER_NAMES, LOGIN_FLAGS, ADDRESSES, OTHERS];
    is_browser_name(&name)
        || lists
            .iter()
            .any(|list| word_position(list, &name).is_some())
}

fn is_browser_name(name: &str) -> bool {
    name.ends_with("useragent") || word_position(BROWSERS, name).is_some()
}

/// Returns the normalized last segment, or `None` if the path is inside a form.
fn leaf_name(path: &[String]) -> Option<String> {
    let (last, parents) = path.split_last()?;
    let is_user_input = parents
        .iter()
        .any(|name| word_position(FORMS, &normalize(name)).is_some());
    (!is_user_input).then(|| normalize(last))
}

/// Skips long strings to bound the work, because many fields can share one string.
fn short_text(value: Value) -> Option<String> {
    match value {
        _ if value.raw_bytes().is_some_and(|bytes| bytes.len() > 1024) => None,
        value => String::from_utf8(value.text()?.into_owned()).ok(),
    }
}

fn word_position(list: &str, name: &str) -> Option<usize> {
    list.split(' ').position(|word| word == name)
}

pub(super) fn normalize(name: &str) -> String {
    let name = name.strip_prefix(SPRING_ATTRIBUTE_PREFIX).unwrap_or(name);
    name.replace(['_', '-', '.'], "").to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field_names::may_identify_user;

    #[test]
    fn guess_retains_every_login_flag() {
        for name in LOGIN_FLAGS.split(' ') {
            assert!(may_identify_user(name.as_bytes()), "{name}");
        }
    }
}
