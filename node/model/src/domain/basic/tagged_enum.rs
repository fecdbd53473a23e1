//! Enums whose persisted form is an explicit tag and a body.
//!
//! With a serde derive, the order of the variants would define the format. Here each variant
//! specifies its tag instead. Tags are never reused, and an unknown tag is an error, so a node
//! rejects an entry from a newer release instead of misreading it.

/// Declares an enum that is serialized as the pair `(tag: u8, body)`. Each variant has at most one
/// field, and the body of a unit variant is `()`. A variant added in a later release specifies the
/// format level that introduced it: `33 => SetSettings(SetSettings) since 14`.
#[macro_export]
macro_rules! tagged {
    // Expands to `$binding`. The unused type lets callers repeat this once per optional field.
    (@field $binding:ident $body:ty) => { $binding };
    (
        $(#[$meta:meta])*
        $vis:vis enum $name:ident {
            $( $(#[$vmeta:meta])* $tag:literal => $variant:ident $(($body:ty))? $(since $since:literal)? ),+ $(,)?
        }
    ) => {
        $(#[$meta])*
        $vis enum $name {
            $( $(#[$vmeta])* $variant $(($body))? ),+
        }

        impl $name {
            /// Returns the persisted tag of this variant.
            $vis fn tag(&self) -> u8 {
                match self { $( Self::$variant { .. } => $tag ),+ }
            }

            /// Returns the variant's name, for logging.
            #[allow(dead_code, reason = "only some of these enums are logged")]
            $vis fn variant(&self) -> &'static str {
                match self { $( Self::$variant { .. } => stringify!($variant) ),+ }
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeTuple;
                match self { $( Self::$variant { .. } => { $( $crate::codec::require_level($since); )? } ),+ }
                let mut pair = serializer.serialize_tuple(2)?;
                pair.serialize_element(&self.tag())?;
                match self {
                    $( Self::$variant $(($crate::tagged!(@field body $body)))? => {
                        pair.serialize_element(&($($crate::tagged!(@field body $body))?))?
                    } )+
                }
                pair.end()
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct TaggedVisitor;
                impl<'de> serde::de::Visitor<'de> for TaggedVisitor {
                    type Value = $name;
                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str(concat!("a tagged ", stringify!($name)))
                    }
                    fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut seq: A) -> Result<$name, A::Error> {
                        use serde::de::Error;
                        let truncated = || A::Error::custom(concat!("a truncated ", stringify!($name)));
                        let tag: u8 = seq.next_element()?.ok_or_else(truncated)?;
                        match tag {
                            $( $tag => {
                                #[allow(unused_parens, reason = "they are the type of an absent field")]
                                let _body: ($($body)?) = seq.next_element()?.ok_or_else(truncated)?;
                                Ok($name::$variant $(($crate::tagged!(@field _body $body)))?)
                            } )+
                            other => Err(A::Error::custom(format!(concat!("unknown tag {} of ", stringify!($name)), other))),
                        }
                    }
                }
                deserializer.deserialize_tuple(2, TaggedVisitor)
            }
        }
    };
}
