//! The class descriptors in a Java stream, and how to interpret Java's standard library classes.

use crate::fields::Value;

/// A class descriptor, excluding inherited fields.
pub(super) struct JavaClass<'a> {
    pub(super) name: &'a [u8],
    pub(super) flags: u8,
    pub(super) content: Content,
    /// The type code and name of each field.
    pub(super) members: Vec<(u8, &'a [u8])>,
    /// The superclass's index in the stream's class table.
    pub(super) parent: Option<usize>,
    pub(super) ancestors: usize,
}

/// How to interpret a class's serialized data.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Content {
    Members,
    /// The object wraps its first field.
    Wrapper,
    /// Alternating keys and values follow the fields.
    Map,
    /// Elements follow the fields.
    List,
    /// The result of `Map.of`, `List.of`, or `Set.of`, as indicated by the first field.
    Immutable,
    /// The two fields are a key and its value.
    OneEntry,
    OneElement,
    Uuid,
    /// Collection internals, which are ignored.
    Internal,
}

impl<'a> JavaClass<'a> {
    pub(super) fn new(name: &'a [u8], flags: u8) -> Self {
        Self {
            name,
            flags,
            content: Content::in_class(name),
            members: Vec::new(),
            parent: None,
            ancestors: 0,
        }
    }

    pub(super) fn is_collection(&self) -> bool {
        self.content != Content::Members
    }
}

impl Content {
    fn in_class(class: &[u8]) -> Self {
        if let Some(b"Boolean" | b"Byte" | b"Integer" | b"Long" | b"Short") =
            class.strip_prefix(b"java.lang.")
        {
            return Self::Wrapper;
        }
        match class.strip_prefix(b"java.util.").unwrap_or_default() {
            b"Arrays$ArrayList"
            | b"Collections$SynchronizedCollection"
            | b"Collections$SynchronizedMap"
            | b"Collections$UnmodifiableCollection"
            | b"Collections$UnmodifiableMap" => Self::Wrapper,
            b"HashMap" | b"Hashtable" | b"TreeMap" | b"concurrent.ConcurrentHashMap" => Self::Map,
            b"ArrayList" | b"HashSet" | b"LinkedList" | b"concurrent.CopyOnWriteArrayList" => {
                Self::List
            }
            b"CollSer" => Self::Immutable,
            b"Collections$SingletonMap" => Self::OneEntry,
            b"Collections$SingletonList" | b"Collections$SingletonSet" => Self::OneElement,
            b"UUID" => Self::Uuid,
            b"Collections$EmptyList"
            | b"Collections$EmptyMap"
            | b"Collections$EmptySet"
            | b"LinkedHashMap"
            | b"TreeSet" => Self::Internal,
            _ => Self::Members,
        }
    }

    pub(super) fn with_first_member(self, first: Value) -> Self {
        match (self, first) {
            (Self::Immutable, Value::Integer(3)) => Self::Map,
            (Self::Immutable, _) => Self::List,
            _ => self,
        }
    }
}
