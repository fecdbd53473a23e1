//! The field names that applications commonly use for the user, the browser, and the IP address.
//!
//! The names in these lists are lowercase, with `_`, `-`, and `.` removed.

use std::net::IpAddr;

use crate::fields::Value;
use crate::names::SPRING_ATTRIBUTE;

/// What can come before the path of a user.
const QUALIFIERS: &str = "auth authenticated current logged loggedin passport session";

/// The path of the user object in a login of Spring Security.
const SPRING_PRINCIPAL: &str = "springsecuritycontextauthenticationprincipal";

/// Whole paths, the best first. So no field inside a form or a flash message fits.
const USER_IDS: &str = "userid iduser useruserid uid useruid useruuid userpk usersub sub \
    accountid memberid customerid identityid authid loginid adminid user account member";
/// MediaWiki's `metadata.userId` is 0 for each visitor, so only its name will do.
const USER_NAMES: &str = "userusername userlogin useremail username accountusername accountemail \
    metadatausername";

/// The user field of mod_auth_openidc. The name is not distinctive, so it is recognized only
/// alongside a login's claims.
pub(super) const OPENIDC_USER: &str = "r";

const BROWSERS: &str = "ua agent browser device";
const ADDRESSES: &str = "ip ipaddr ipaddress addr address clientip remoteip userip lastip \
    loginip remoteaddr remoteaddress";

/// Groups with what a visitor typed.
const FORMS: &str = "form formdata flash flashes old oldinput input";

const OTHERS: &str = "id name email role roles path secure maxage";

/// Whether the path has a name instead of an id, and its place in the list. Lower is better.
pub(super) fn user_rank(path: &[String]) -> Option<(bool, usize)> {
    if path == [OPENIDC_USER] {
        return Some((true, 0));
    }
    let whole = plain(&path.concat());
    let whole = match whole.strip_prefix(SPRING_PRINCIPAL) {
        // A string principal may be anonymous or may have been typed into a form.
        Some("") => return None,
        Some(member) => format!("user{member}"),
        None => whole,
    };
    let rests = (QUALIFIERS.split(' ')).filter_map(|it| whole.strip_prefix(it));
    let ranks = rests.chain([whole.as_str()]).filter_map(|rest| {
        let id = place(USER_IDS, rest).map(|it| (false, it));
        id.or_else(|| place(USER_NAMES, rest).map(|it| (true, it)))
    });
    ranks.min()
}

pub(super) fn is_browser(path: &[String], value: Value) -> bool {
    // RFC 9110: a user agent begins with a product and its version.
    let has_product = |text: String| {
        text.split_once('/').is_some_and(|(product, version)| {
            product.starts_with(char::is_alphabetic) && version.starts_with(char::is_numeric)
        })
    };
    last_name(path).is_some_and(|it| is_browser_name(&it)) && text(value).is_some_and(has_product)
}

pub(super) fn is_address(path: &[String], value: Value) -> bool {
    last_name(path).is_some_and(|it| place(ADDRESSES, &it).is_some())
        && text(value).is_some_and(|it| it.parse::<IpAddr>().is_ok())
}

/// A JWT begins with `{"` in Base64.
pub(super) fn may_be_id_token(path: &[String], value: Value) -> bool {
    let is_other_token = |name: &str| name.contains("access") || name.contains("refresh");
    let is_named = |it: &String| is_other_token(&plain(it));
    let is_jwt = |bytes: &[u8]| bytes.starts_with(b"eyJ");
    value.stored_bytes().is_some_and(is_jwt)
        && last_name(path).is_some()
        && !path.iter().any(is_named)
}

/// Whether a name is too common to be data.
pub(super) fn is_usual(name: &str) -> bool {
    let name = plain(name);
    let lists = [USER_IDS, USER_NAMES, ADDRESSES, OTHERS];
    is_browser_name(&name) || lists.iter().any(|it| place(it, &name).is_some())
}

fn is_browser_name(name: &str) -> bool {
    name.ends_with("useragent") || place(BROWSERS, name).is_some()
}

/// `None` inside a form.
fn last_name(path: &[String]) -> Option<String> {
    let (last, parents) = path.split_last()?;
    let is_typed = parents.iter().any(|it| place(FORMS, &plain(it)).is_some());
    (!is_typed).then(|| plain(last))
}

/// Many fields can share one text, so a long one is not read.
fn text(value: Value) -> Option<String> {
    match value {
        _ if value.stored_bytes().is_some_and(|it| it.len() > 1024) => None,
        value => String::from_utf8(value.text()?.into_owned()).ok(),
    }
}

fn place(list: &str, name: &str) -> Option<usize> {
    list.split(' ').position(|it| it == name)
}

fn plain(name: &str) -> String {
    let name = name.strip_prefix(SPRING_ATTRIBUTE).unwrap_or(name);
    name.replace(['_', '-', '.'], "").to_ascii_lowercase()
}
