//! The class descriptors in a Java stream, and how to interpret Java's standard library classes.

use crate::fields::Value;

/// A class descriptor, excluding inherited fields.
pub(super) struct JavaClass<'a> {
    pub(super) name: &'a [u8],
    pub(super) flags: u8,
    pub(super) layout: Layout,
    /// The type code and name of each field.
    pub(super) fields: Vec<(u8, &'a [u8])>,
    /// The superclass's index in the stream's class table.
    pub(super) parent: Option<usize>,
    pub(super) ancestor_count: usize,
}

/// How to interpret a class's serialized data.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Layout {
    Fields,
    /// The object wraps its first field.
    Wrapper,
    /// Alternating keys and values follow the fields.
    Map,
    /// Elements follow the fields.
    List,
    /// The result of `Map.of`, `List.of`, or `Set.of`, as indicated by the first field.
    Immutable,
    /// The two fields are a key and its value.
    SingletonMap,
    SingletonList,
    Uuid,
    /// Collection internals, which are ignored.
    Internal,
}

impl<'a> JavaClass<'a> {
    pub(super) fn new(name: &'a [u8], flags: u8) -> Self {
        Self {
            name,
            flags,
            layout: Layout::for_class(name),
            fields: Vec::new(),
            parent: None,
            ancestor_count: 0,
        }
    }

    pub(super) fn is_collection(&self) -> bool {
        self.layout != Layout::Fields
    }
}

impl Layout {
    fn for_class(class: &[u8]) -> Self {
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
            b"Collections$SingletonMap" => Self::SingletonMap,
            b"Collections$SingletonList" | b"Collections$SingletonSet" => Self::SingletonList,
            b"UUID" => Self::Uuid,
            b"Collections$EmptyList"
            | b"Collections$EmptyMap"
            | b"Collections$EmptySet"
            | b"LinkedHashMap"
            | b"TreeSet" => Self::Internal,
            _ => Self::Fields,
        }
    }

    pub(super) fn resolve_collection_tag(self, tag: Value) -> Self {
        match (self, tag) {
            (Self::Immutable, Value::Integer(3)) => Self::Map,
            (Self::Immutable, _) => Self::List,
            _ => self,
        }
    }
}
