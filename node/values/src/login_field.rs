//! Converts the login field, the value named `curfew` in a session, to JSON.
//!
//! Finding a user needs only strings and integers, so the parsers normally discard the rest. For this
//! field they run again with [`Scan::exact`].

use crate::field_names::LOGIN_FIELD_NAMES;
use crate::fields::{Fields, GroupId, Shape, Value};
use crate::formats::{Format, nested};
use crate::frameworks::session_roots;
use crate::scan::Scan;
use serde_json::{Map, Value as Json};

/// Far more than any valid field has.
const FIELD_MAX_BYTES: usize = 64 << 10;
const DEPTH_MAX: usize = 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginFieldText {
    /// The field as JSON, unless the application has stored a string with something else.
    pub json: Vec<u8>,
    /// The path of the first member that has no JSON form or is too large. It is `null` in `json`.
    pub unreadable: Option<String>,
}

/// Returns the login field, unless it is missing, null, or empty.
pub fn extract_login_field(key: &[u8], value: &[u8]) -> Option<LoginFieldText> {
    crate::decode(value, &Scan::exact(key), |format, mut fields| {
        let roots = session_roots(format, &mut fields);
        let mut found = (roots.iter().rev())
            .flat_map(|root| LOGIN_FIELD_NAMES.map(|name| fields.get(*root, name)))
            .flatten();
        let field = found.find(|field| !fields.is_blank(*field))?;
        let mut converter = Converter {
            fields: &fields,
            has_php_arrays: matches!(format, Format::Php | Format::PhpString),
            path: vec![LOGIN_FIELD_NAMES[0].to_owned()],
            remaining_bytes: FIELD_MAX_BYTES,
            unreadable: None,
        };
        let json = match stored_text(field, &fields) {
            Some(text) if text.len() <= FIELD_MAX_BYTES => text,
            _ => converter.convert(field).to_string().into_bytes(),
        };
        let unreadable = converter.unreadable;
        Some(LoginFieldText { json, unreadable })
    })?
}

/// Returns the field's content if the application has stored it as a string.
fn stored_text(field: Value, fields: &Fields) -> Option<Vec<u8>> {
    match field {
        Value::SpringAttribute(json @ [b'{', ..]) => Some(json.to_vec()),
        Value::SpringAttribute(_) => {
            nested::read(field, fields.scan(), |text, _| Some(text.bytes()?.to_vec())).ok()?
        }
        _ => Some(field.bytes()?.to_vec()),
    }
}

struct Converter<'f> {
    fields: &'f Fields<'f, 'f>,
    /// Whether a map whose keys count up from 0 is a list.
    has_php_arrays: bool,
    path: Vec<String>,
    /// Some formats can refer to a value many times, so the result may be larger than the input.
    remaining_bytes: usize,
    unreadable: Option<String>,
}

impl Converter<'_> {
    fn convert(&mut self, value: Value) -> Json {
        self.try_convert(value).unwrap_or_else(|| {
            self.unreadable.get_or_insert_with(|| self.path.join("."));
            Json::Null
        })
    }

    fn try_convert(&mut self, value: Value) -> Option<Json> {
        self.spend(value.raw_bytes().map_or(1, |bytes| bytes.len() + 1))?;
        Some(match value {
            Value::Null => Json::Null,
            Value::Bool(flag) => flag.into(),
            Value::Integer(number) => number.into(),
            Value::Unsigned(number) => number.into(),
            Value::Float(number) => serde_json::Number::from_f64(number)?.into(),
            Value::Group(group) => self.convert_group(group)?,
            value => String::from_utf8(value.text()?.into_owned()).ok()?.into(),
        })
    }

    fn convert_group(&mut self, group: GroupId) -> Option<Json> {
        let shape = self.fields.shape(group);
        let members = self.fields.members(group, self.remaining_bytes);
        self.spend(members.len())?;
        // An object without items, such as a date, keeps its content elsewhere.
        let is_opaque = shape == Shape::Incomplete || shape == Shape::Object && members.is_empty();
        (!is_opaque && self.path.len() <= DEPTH_MAX).then_some(())?;
        let counts_up = || {
            (members.iter().zip(0..))
                .all(|((name, _), index)| *name == format!("{index}").as_bytes())
        };
        let is_list = shape == Shape::List || self.has_php_arrays && counts_up();
        let mut converted = Vec::new();
        for (name, value) in members {
            self.spend(name.len())?;
            let name = str::from_utf8(name).ok()?;
            self.path.push(name.to_owned());
            converted.push((name.to_owned(), self.convert(value)));
            self.path.pop();
        }
        let converted = converted.into_iter();
        Some(if is_list {
            converted.map(|(_, item)| item).collect()
        } else {
            Map::from_iter(converted).into()
        })
    }

    fn spend(&mut self, bytes: usize) -> Option<()> {
        let remaining = self.remaining_bytes.checked_sub(bytes);
        self.remaining_bytes = remaining.unwrap_or(0);
        remaining.map(drop)
    }
}
