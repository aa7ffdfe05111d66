//! JSON writer with the rules of Go's `encoding/json`: zero values can be omitted, and bytes are in base64.

use std::fmt::{Display, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use stanchion_client::proto::{KeyValue, ResponseHeader};

use crate::client::print::Out;

/// Writer for the fields of one JSON object.
pub(crate) struct Object<'a, 'b> {
    out: &'a mut Out<'b>,
    is_empty: bool,
}

impl Object<'_, '_> {
    /// Writes one object. `content` adds its fields.
    pub(crate) fn write(out: &mut Out<'_>, content: impl FnOnce(&mut Object<'_, '_>)) {
        out.bytes(b"{");
        content(&mut Object { out, is_empty: true });
        out.bytes(b"}");
    }

    fn name(&mut self, name: &str) {
        self.out.text(if self.is_empty { "\"" } else { ",\"" });
        self.out.text(name);
        self.out.text("\":");
        self.is_empty = false;
    }

    /// Writes a number or Boolean, even if it is zero or false.
    pub(crate) fn plain(&mut self, name: &str, value: impl Display) {
        self.name(name);
        let _ = write!(self.out, "{value}");
    }

    /// Writes a number or Boolean, unless it is zero or false.
    pub(crate) fn value<T: Display + Default + PartialEq>(&mut self, name: &str, value: T) {
        if value != T::default() {
            self.plain(name, value);
        }
    }

    /// Writes a string, even if it is empty.
    pub(crate) fn string(&mut self, name: &str, value: &str) {
        self.name(name);
        string(self.out, value);
    }

    /// Writes a string, unless it is empty.
    pub(crate) fn text(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.string(name, value);
        }
    }

    pub(crate) fn bytes(&mut self, name: &str, value: &[u8]) {
        if !value.is_empty() {
            self.name(name);
            bytes(self.out, value);
        }
    }

    pub(crate) fn object(&mut self, name: &str, content: impl FnOnce(&mut Object<'_, '_>)) {
        self.name(name);
        Object::write(self.out, content);
    }

    /// Writes a field with any value that `content` produces.
    pub(crate) fn item(&mut self, name: &str, content: impl FnOnce(&mut Out<'_>)) {
        self.name(name);
        content(self.out);
    }

    /// Writes an array, unless it is empty.
    pub(crate) fn list<T>(&mut self, name: &str, items: &[T], item: impl FnMut(&mut Out<'_>, &T)) {
        if !items.is_empty() {
            self.array(name, items, item);
        }
    }

    /// Writes an array, even if it is empty.
    pub(crate) fn array<T>(&mut self, name: &str, items: &[T], item: impl FnMut(&mut Out<'_>, &T)) {
        self.name(name);
        array(self.out, items, item);
    }

    pub(crate) fn strings(&mut self, name: &str, values: &[String]) {
        self.list(name, values, |out, value| string(out, value));
    }

    pub(crate) fn header(&mut self, header: Option<&ResponseHeader>) {
        if let Some(header) = header {
            self.object("header", |object| object.header_fields(header));
        }
    }

    pub(crate) fn header_fields(&mut self, header: &ResponseHeader) {
        self.value("cluster_id", header.cluster_id);
        self.value("member_id", header.member_id);
        self.value("revision", header.revision);
        self.value("raft_term", header.raft_term);
    }

    pub(crate) fn pair(&mut self, name: &str, kv: Option<&KeyValue>) {
        if let Some(kv) = kv {
            self.name(name);
            pair(self.out, kv);
        }
    }
}

pub(crate) fn array<T>(out: &mut Out<'_>, items: &[T], mut item: impl FnMut(&mut Out<'_>, &T)) {
    out.bytes(b"[");
    for (place, value) in items.iter().enumerate() {
        if place > 0 {
            out.bytes(b",");
        }
        item(out, value);
    }
    out.bytes(b"]");
}

pub(crate) fn bytes(out: &mut Out<'_>, value: &[u8]) {
    out.bytes(b"\"");
    let buffer = out.buffer();
    let start = buffer.len();
    buffer.resize(start + value.len().div_ceil(3) * 4, 0);
    // The reserved space has exactly the length of the padded base64 text.
    STANDARD.encode_slice(value, &mut buffer[start..]).expect("the buffer has room");
    out.bytes(b"\"");
}

pub(crate) fn pair(out: &mut Out<'_>, kv: &KeyValue) {
    Object::write(out, |object| {
        object.bytes("key", &kv.key);
        object.value("create_revision", kv.create_revision);
        object.value("mod_revision", kv.mod_revision);
        object.value("version", kv.version);
        object.bytes("value", &kv.value);
        object.value("lease", kv.lease);
    });
}

/// Writes a string with the escapes of Go's library, which include characters with a meaning in HTML.
pub(crate) fn string(out: &mut Out<'_>, text: &str) {
    out.bytes(b"\"");
    for letter in text.chars() {
        let _ = match letter {
            '"' => out.write_str("\\\""),
            '\\' => out.write_str("\\\\"),
            '\n' => out.write_str("\\n"),
            '\r' => out.write_str("\\r"),
            '\t' => out.write_str("\\t"),
            '\x08' => out.write_str("\\b"),
            '\x0c' => out.write_str("\\f"),
            '\0'..='\x1f' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                write!(out, "\\u{:04x}", u32::from(letter))
            }
            _ => out.write_char(letter),
        };
    }
    out.bytes(b"\"");
}
