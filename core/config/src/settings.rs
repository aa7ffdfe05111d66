//! Values of all flags, explicit or default. This is the step between the sources and the typed
//! [`super::Config`].

use std::collections::BTreeMap;

use super::flags;
use super::value::Value;

/// One value per flag.
pub(crate) struct Settings {
    explicit: BTreeMap<&'static str, Value>,
    /// Whether the values come from a config file.
    pub(crate) from_file: bool,
}

impl Settings {
    pub(crate) fn new(set: Vec<(&'static str, Value)>, from_file: bool) -> Self {
        Self { explicit: set.into_iter().collect(), from_file }
    }

    /// Returns whether the operator set this flag.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.explicit.contains_key(name)
    }

    /// Returns the flags that the operator set to a negative number or duration.
    pub(crate) fn negative(&self) -> impl Iterator<Item = &'static str> {
        let negative =
            self.explicit.iter().filter(|(_, value)| matches!(value, Value::Int(..0) | Value::Duration(..0)));
        negative.map(|(name, _)| *name)
    }

    /// Returns the value of a flag. The flag must exist; an unknown name is a bug in the caller.
    pub(crate) fn get(&self, name: &str) -> Value {
        if let Some(value) = self.explicit.get(name) {
            return value.clone();
        }
        let flag = flags::find(name).unwrap_or_else(|| panic!("no flag {name}"));
        // A test verifies that every default can be parsed.
        Value::parse(flag.kind, flag.default).unwrap_or_else(|e| panic!("default of {name}: {e}"))
    }
}

/// Defines a method for each type of value. It expects that the flag has this type.
macro_rules! typed {
    ($($method:ident: $variant:ident($type:ty);)*) => {
        impl Settings {$(
            pub(crate) fn $method(&self, name: &str) -> $type {
                match self.get(name) {
                    Value::$variant(value) => value,
                    other => panic!("{name} is {other:?}"),
                }
            }
        )*}
    };
}

typed! {
    bool: Bool(bool);
    uint: Uint(u64);
    int: Int(i64);
    nanos: Duration(i64);
    text: Text(String);
    list: List(Vec<String>);
}
