//! Encodes sessions in each framework's format, with some strings and an optional login.

/// A framework's format.
#[derive(Clone, Copy, Debug)]
pub(super) enum Encoder {
    Django,
    Express,
    Flask,
    Gorilla,
    Igbinary,
    Laravel,
    Php,
    PhpBinary,
    Rails,
}

pub(super) const ENCODERS: &[Encoder] = &[
    Encoder::Django,
    Encoder::Express,
    Encoder::Flask,
    Encoder::Gorilla,
    Encoder::Igbinary,
    Encoder::Laravel,
    Encoder::Php,
    Encoder::PhpBinary,
    Encoder::Rails,
];

/// An application-defined user field.
pub(super) const CUSTOM_FIELD: &str = "user_id";

const LARAVEL_FIELD: &str = "login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d";

impl Encoder {
    /// Encodes a session that contains `texts`, with the login inserted at `login_index`.
    pub(super) fn encode(
        self,
        texts: &[Vec<u8>],
        user: Option<&str>,
        login_index: usize,
    ) -> Vec<u8> {
        let mut fields: Vec<_> = texts
            .iter()
            .enumerate()
            .map(|(index, text)| (format!("note{index}"), self.encode_string(text)))
            .collect();
        if let Some(user) = user {
            let login_index = login_index.min(fields.len());
            fields.insert(login_index, self.encode_login(user));
        }
        self.encode_session(&fields)
    }

    /// Encodes a value that is only a string, as a cache does with data that is already serialized.
    pub(super) fn wrap(self, content: &[u8]) -> Vec<u8> {
        let text = self.encode_string(content);
        match self {
            Self::Django => [b"\x80\x05B", &text[1..], b"."].concat(),
            Self::Flask => [b"\xc6", &text[1..]].concat(),
            Self::Gorilla => {
                let message = [b"\x0a\0", &gob_length(content.len())[..], content].concat();
                [gob_length(message.len()), message].concat()
            }
            Self::Igbinary => [&[0, 0, 0, 2], &text[..]].concat(),
            Self::Rails => [&[4, 8], &text[..]].concat(),
            Self::Express | Self::Laravel | Self::Php | Self::PhpBinary => text,
        }
    }

    fn encode_login(self, user: &str) -> (String, Vec<u8>) {
        let text = self.encode_string(user.as_bytes());
        match self {
            Self::Django => ("_auth_user_id".into(), text),
            Self::Express => ("passport".into(), [b"{\"user\":", &text[..], b"}"].concat()),
            Self::Flask => ("_user_id".into(), text),
            Self::Laravel => (LARAVEL_FIELD.into(), text),
            Self::Rails => {
                let key = [b"[\x07[\x06", &text[..], &self.encode_string(b"salt")].concat();
                ("warden.user.user.key".into(), key)
            }
            _ => (CUSTOM_FIELD.into(), text),
        }
    }

    fn encode_string(self, text: &[u8]) -> Vec<u8> {
        let length = text.len();
        match self {
            Self::Django => {
                let length = to_u32(length).to_le_bytes();
                [b"X", &length[..], text, b"\x94"].concat()
            }
            Self::Express => json_string(text),
            Self::Flask => {
                let length = to_u32(length).to_be_bytes();
                [b"\xdb", &length[..], text].concat()
            }
            Self::Gorilla => {
                let text = [&gob_length(length)[..], text].concat();
                let content = gob_length(text.len() + 1);
                [b"\x06string\x0c", &content[..], b"\0", &text[..]].concat()
            }
            Self::Igbinary => {
                let length = to_u32(length).to_be_bytes();
                [b"\x13", &length[..], text].concat()
            }
            Self::Laravel | Self::Php | Self::PhpBinary => {
                [format!("s:{length}:\"").as_bytes(), text, b"\";"].concat()
            }
            Self::Rails => [b"I\"", &ruby_length(length)[..], text, b"\x06:\x06ET"].concat(),
        }
    }

    fn encode_session(self, fields: &[(String, Vec<u8>)]) -> Vec<u8> {
        let count = to_u8(fields.len());
        let encode_fields = |encode: &dyn Fn(&String) -> Vec<u8>| -> Vec<u8> {
            let fields = fields.iter();
            fields
                .flat_map(|(name, value)| [encode(name), value.clone()].concat())
                .collect()
        };
        let texts = || encode_fields(&|name| self.encode_string(name.as_bytes()));
        match self {
            Self::Django => [b"\x80\x05}\x94(", &texts()[..], b"u."].concat(),
            Self::Express => {
                let fields =
                    encode_fields(&|name| [b",", &json_string(name.as_bytes())[..], b":"].concat());
                [b"{\"cookie\":{}", &fields[..], b"}"].concat()
            }
            Self::Flask => [&[0xde, 0, count], &texts()[..]].concat(),
            Self::Gorilla => {
                let map = [&[0xff, 0x80, 0, count], &texts()[..]].concat();
                let types = b"\x0d\x7f\x04\x01\x02\xff\x80\0\x01\x10\x01\x10\0\0";
                [types, &gob_length(map.len())[..], &map].concat()
            }
            Self::Igbinary => [&[0, 0, 0, 2, 0x14, count], &texts()[..]].concat(),
            Self::Laravel => {
                let inner = format!("a:{count}:{{").into_bytes();
                self.encode_string(&[&inner[..], &texts(), b"}"].concat())
            }
            Self::Php => encode_fields(&|name| format!("{name}|").into_bytes()),
            Self::PhpBinary => encode_fields(&|name| {
                let length = to_u8(name.len());
                [&[length], name.as_bytes()].concat()
            }),
            Self::Rails => [&[4, 8, b'{', count + 5], &texts()[..]].concat(),
        }
    }
}

fn json_string(text: &[u8]) -> Vec<u8> {
    let mut json = String::from("\"");
    for c in String::from_utf8_lossy(text).chars() {
        match c {
            '"' | '\\' => json.extend(['\\', c]),
            '\0'..='\x1f' => json += &format!("\\u{:04x}", u32::from(c)),
            _ => json.push(c),
        }
    }
    (json + "\"").into_bytes()
}

fn gob_length(length: usize) -> Vec<u8> {
    match u8::try_from(length) {
        Ok(length @ ..=0x7f) => vec![length],
        _ => [&[0xfc], &to_u32(length).to_be_bytes()[..]].concat(),
    }
}

fn ruby_length(length: usize) -> Vec<u8> {
    match u8::try_from(length) {
        Ok(0) => vec![0],
        Ok(length @ ..=122) => vec![length + 5],
        _ => [&[4], &to_u32(length).to_le_bytes()[..]].concat(),
    }
}

fn to_u32(length: usize) -> u32 {
    length.try_into().expect("the length fits in a u32")
}

fn to_u8(length: usize) -> u8 {
    length.try_into().expect("the length fits in a u8")
}
