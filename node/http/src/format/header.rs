//! Parses headers strictly.

use actix_web::http::header::{HeaderMap, HeaderName};
use curfew_service::error::{Kind, Problem};

/// Returns the value of a header, if present.
///
/// # Errors
/// Fails if the header is repeated or is not visible ASCII.
pub(crate) fn single_header<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name);
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(Problem::new(
            Kind::InvalidRequest,
            format!("the {name} header occurs more than once; send it once"),
        ));
    }
    value.to_str().map(Some).map_err(|_| {
        Problem::new(
            Kind::InvalidRequest,
            format!("the {name} header must contain only visible ASCII characters"),
        )
    })
}
