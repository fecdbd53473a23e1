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
pub(super) const OWN_FIELD: &str = "user_id";

const LARAVEL_FIELD: &str = "login_web_59ba36addc2b2f9401580f014c7f58ea4e30989d";

impl Encoder {
    /// Encodes a session that contains `texts`, with the login inserted at `login_index`.
    pub(super) fn encode(self, texts: &[Vec<u8>], user: Option<&str>, before: usize) -> Vec<u8> {
        let mut fields: Vec<_> = texts
            .iter()
            .enumerate()
            .map(|(number, text)| (format!("note{number}"), self.text(text)))
            .collect();
        if let Some(user) = user {
            let before = before.min(fields.len());
            fields.insert(before, self.login(user));
        }
        self.session(&fields)
    }

    fn login(self, user: &str) -> (String, Vec<u8>) {
        let text = self.text(user.as_bytes());
        match self {
            Self::Django => ("_auth_user_id".into(), text),
            Self::Express => ("passport".into(), [b"{\"user\":", &text[..], b"}"].concat()),
            Self::Flask => ("_user_id".into(), text),
            Self::Laravel => (LARAVEL_FIELD.into(), text),
            Self::Rails => {
                let key = [b"[\x07[\x06", &text[..], &self.text(b"salt")].concat();
                ("warden.user.user.key".into(), key)
            }
            _ => (OWN_FIELD.into(), text),
        }
    }

    fn text(self, text: &[u8]) -> Vec<u8> {
        let length = text.len();
        match self {
            Self::Django => {
                let length = long(length).to_le_bytes();
                [b"X", &length[..], text, b"\x94"].concat()
            }
            Self::Express => json(text),
            Self::Flask => {
                let length = long(length).to_be_bytes();
                [b"\xdb", &length[..], text].concat()
            }
            Self::Gorilla => {
                let text = [&gob_length(length)[..], text].concat();
                let content = gob_length(text.len() + 1);
                [b"\x06string\x0c", &content[..], b"\0", &text[..]].concat()
            }
            Self::Igbinary => {
                let length = long(length).to_be_bytes();
                [b"\x13", &length[..], text].concat()
            }
            Self::Laravel | Self::Php | Self::PhpBinary => {
                [format!("s:{length}:\"").as_bytes(), text, b"\";"].concat()
            }
            Self::Rails => [b"I\"", &ruby_length(length)[..], text, b"\x06:\x06ET"].concat(),
        }
    }

    fn session(self, fields: &[(String, Vec<u8>)]) -> Vec<u8> {
        let count = short(fields.len());
        let all = |encode: &dyn Fn(&String) -> Vec<u8>| -> Vec<u8> {
            let fields = fields.iter();
            fields
                .flat_map(|(name, value)| [encode(name), value.clone()].concat())
                .collect()
        };
        let texts = || all(&|name| self.text(name.as_bytes()));
        match self {
            Self::Django => [b"\x80\x05}\x94(", &texts()[..], b"u."].concat(),
            Self::Express => {
                let fields = all(&|name| [b",", &json(name.as_bytes())[..], b":"].concat());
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
                self.text(&[&inner[..], &texts(), b"}"].concat())
            }
            Self::Php => all(&|name| format!("{name}|").into_bytes()),
            Self::PhpBinary => all(&|name| {
                let length = short(name.len());
                [&[length], name.as_bytes()].concat()
            }),
            Self::Rails => [&[4, 8, b'{', count + 5], &texts()[..]].concat(),
        }
    }
}

fn json(text: &[u8]) -> Vec<u8> {
    let mut json = String::from("\"");
    for letter in String::from_utf8_lossy(text).chars() {
        match letter {
            '"' | '\\' => json.extend(['\\', letter]),
            '\0'..='\x1f' => json += &format!("\\u{:04x}", u32::from(letter)),
            _ => json.push(letter),
        }
    }
    (json + "\"").into_bytes()
}

fn gob_length(length: usize) -> Vec<u8> {
    match u8::try_from(length) {
        Ok(length @ ..=0x7f) => vec![length],
        _ => [&[0xfc], &long(length).to_be_bytes()[..]].concat(),
    }
}

fn ruby_length(length: usize) -> Vec<u8> {
    match u8::try_from(length) {
        Ok(0) => vec![0],
        Ok(length @ ..=122) => vec![length + 5],
        _ => [&[4], &long(length).to_le_bytes()[..]].concat(),
    }
}

fn long(length: usize) -> u32 {
    length.try_into().expect("the texts are short")
}

fn short(length: usize) -> u8 {
    length.try_into().expect("the names are short, and few")
}
