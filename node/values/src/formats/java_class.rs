//! The class descriptors in a Java stream, and how to interpret Java's standard library classes.

use crate::fields::Value;

/// The description of a class, without that of its superclass.
pub(super) struct JavaClass<'a> {
    pub(super) name: &'a [u8],
    pub(super) flags: u8,
    pub(super) content: Content,
    /// The code of the type, and the name.
    pub(super) members: Vec<(u8, &'a [u8])>,
    /// The place of the superclass among the classes of the stream.
    pub(super) parent: Option<usize>,
    pub(super) ancestors: usize,
}

/// What the data of a class means.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Content {
    Members,
    /// The object stands for its first member.
    Wrapper,
    /// Keys and values follow the members, by turns.
    Map,
    /// Elements follow the members.
    List,
    /// The result of `Map.of`, `List.of` or `Set.of`. The first member tells which.
    Immutable,
    /// The members are a key and its value.
    OneEntry,
    OneElement,
    Uuid,
    /// The data only serves a collection.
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
