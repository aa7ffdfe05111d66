//! Reads the v2 store in a snapshot, which is one JSON text.
//!
//! JSON libraries limit the depth of a text to fewer levels than keys may have, or need a stack of any size. This
//! parser keeps open objects in a list. The snapshot's checksum has proved that etcd has written the text, so the parser
//! skips unknown parts without checking their grammar.

use std::collections::BTreeMap;

use time::{Date, Month, PrimitiveDateTime, Time, UtcOffset};

use super::tree::{Content, Id, ROOT, Tree};

/// An object of the text that is not complete yet.
#[derive(Clone, Copy)]
enum Open {
    /// The fields of a node.
    Node(Id),
    /// The children of a node by name.
    Children(Id),
}

/// Reads the store. An error names the position in the text.
pub(super) fn parse(text: &[u8]) -> Result<Tree, String> {
    let text = std::str::from_utf8(text).map_err(|error| error.to_string())?;
    let mut json = Json { text, at: 0 };
    json.store().map_err(|expected| format!("byte {} of the v2 store: expected {expected}", json.at))
}

struct Json<'a> {
    text: &'a str,
    at: usize,
}

type Expected = &'static str;

impl<'a> Json<'a> {
    fn store(&mut self) -> Result<Tree, Expected> {
        let mut tree = Tree::new();
        let mut has_root = false;
        self.take(b'{', "an object")?;
        while let Some(name) = self.field()? {
            match name.as_str() {
                "Root" => {
                    has_root = true;
                    self.root(&mut tree)?;
                }
                // The log after the snapshot raises the index.
                "CurrentIndex" => tree.index = self.number()?.min(u64::MAX / 2),
                _ => self.skip()?,
            }
        }
        if has_root { Ok(tree) } else { Err("the field Root") }
    }

    fn root(&mut self, tree: &mut Tree) -> Result<(), Expected> {
        self.take(b'{', "a node")?;
        let mut open = vec![Open::Node(ROOT)];
        while let Some(object) = open.last().copied() {
            let Some(name) = self.field()? else {
                open.pop();
                continue;
            };
            match (object, name.as_str()) {
                (Open::Children(parent), _) => {
                    self.take(b'{', "a node")?;
                    open.push(Open::Node(tree.insert(parent, &name, Content::File(Vec::new()))));
                }
                (Open::Node(id), "ModifiedIndex") => {
                    let index = self.number()?;
                    tree.set_modified_index(id, index);
                }
                (Open::Node(id), "ExpireTime") if id != ROOT => {
                    let time = nanoseconds(&self.string()?).ok_or("a time")?;
                    tree.set_expiration(id, time);
                }
                // Directories have an empty value, which Stanchion's snapshots have after the children.
                (Open::Node(id), "Value") if matches!(tree.node(id).content, Content::File(_)) => {
                    let value = self.string()?;
                    tree.set_content(id, Content::File(value.into_bytes()));
                }
                (Open::Node(id), "Children") if self.next() == Some(b'{') => {
                    self.at += 1;
                    tree.set_content(id, Content::Directory(BTreeMap::new()));
                    open.push(Open::Children(id));
                }
                (Open::Node(_), _) => self.skip()?,
            }
        }
        Ok(())
    }

    /// Returns the next byte that is not white space.
    fn next(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while bytes.get(self.at).is_some_and(u8::is_ascii_whitespace) {
            self.at += 1;
        }
        bytes.get(self.at).copied()
    }

    fn take(&mut self, byte: u8, expected: Expected) -> Result<(), Expected> {
        if self.next() != Some(byte) {
            return Err(expected);
        }
        self.at += 1;
        Ok(())
    }

    /// Reads the name of the next field, or the end of the object.
    fn field(&mut self) -> Result<Option<String>, Expected> {
        if self.next() == Some(b',') {
            self.at += 1;
        }
        if self.next() == Some(b'}') {
            self.at += 1;
            return Ok(None);
        }
        let name = self.string()?;
        self.take(b':', "a colon")?;
        Ok(Some(name))
    }

    /// Returns the next string, quoted as it is.
    fn quoted(&mut self) -> Result<&'a str, Expected> {
        self.take(b'"', "a string")?;
        let (begin, bytes) = (self.at - 1, self.text.as_bytes());
        loop {
            match bytes.get(self.at) {
                Some(b'"') => break,
                Some(b'\\') => self.at += 2,
                Some(_) => self.at += 1,
                None => return Err("the end of a string"),
            }
        }
        self.at += 1;
        self.text.get(begin..self.at).ok_or("a string")
    }

    fn string(&mut self) -> Result<String, Expected> {
        serde_json::from_str(self.quoted()?).map_err(|_| "a string")
    }

    /// Returns the next number or word.
    fn word(&mut self) -> &'a str {
        self.next();
        let rest = self.text.get(self.at..).unwrap_or_default();
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c)).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn number(&mut self) -> Result<u64, Expected> {
        self.word().parse().map_err(|_| "a number")
    }

    /// Skips one value.
    fn skip(&mut self) -> Result<(), Expected> {
        let mut depth = 0_usize;
        loop {
            match self.next().ok_or("a value")? {
                b'"' => {
                    self.quoted()?;
                }
                b'{' | b'[' => {
                    self.at += 1;
                    depth += 1;
                }
                b'}' | b']' if depth > 0 => {
                    self.at += 1;
                    depth -= 1;
                }
                b',' | b':' if depth > 0 => self.at += 1,
                _ if self.word().is_empty() => return Err("a value"),
                _ => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }
}

/// Reads a time such as `2026-12-22T08:00:00.5+01:00`, in nanoseconds since 1970. The year 1 means that there is none.
/// Returns `None` if the text is not a time.
#[allow(clippy::option_option, reason = "the outer option is the syntax, the inner one the value")]
fn nanoseconds(text: &str) -> Option<Option<i64>> {
    if text.starts_with("0001-") {
        return Some(None);
    }
    let number = |from: usize, to: usize| text.get(from..to)?.parse::<u8>().ok();
    let year = text.get(..4)?.parse().ok()?;
    let date = Date::from_calendar_date(year, Month::try_from(number(5, 7)?).ok()?, number(8, 10)?).ok()?;
    let rest = text.get(19..)?;
    let zone = rest.find(['Z', '+', '-'])?;
    let fraction = format!("{:0<9.9}", rest[..zone].trim_start_matches('.'));
    let time = Time::from_hms_nano(number(11, 13)?, number(14, 16)?, number(17, 19)?, fraction.parse().ok()?)
        .ok()?;
    let offset = match rest[zone..].split_at_checked(1)? {
        ("Z", "") => UtcOffset::UTC,
        (sign, zone) => {
            let (hours, minutes) = zone.split_once(':')?;
            let sign = if sign == "-" { -1 } else { 1 };
            let number = |text: &str| i8::try_from(text.parse::<u8>().ok()?).ok();
            UtcOffset::from_hms(sign * number(hours)?, sign * number(minutes)?, 0).ok()?
        }
    };
    let nanoseconds = PrimitiveDateTime::new(date, time).assume_offset(offset).unix_timestamp_nanos();
    Some(Some(i64::try_from(nanoseconds).unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(fields: &str) -> String {
        format!(r#"{{"Path":"/","CreatedIndex":0,"ModifiedIndex":7,{fields}}}"#)
    }

    #[test]
    fn nodes_are_read_at_any_depth() {
        const LEVELS: usize = 10_000;
        let file =
            node(r#""ExpireTime":"2026-12-22T08:00:00.5+01:00","Value":"a\"\n\u00e4","Children":null"#);
        let directory = node(r#""ExpireTime":"0001-01-01T00:00:00Z","Value":"","Children":{"d":"#);
        let directory = directory.trim_end_matches('}');
        let root = format!("{}{file}{}", directory.repeat(LEVELS), "}}".repeat(LEVELS));
        let text = format!(r#"{{"Root":{root},"WatcherHub":{{"a":["]",{{}},-1.5e3]}},"CurrentIndex":9}}"#);
        let tree = parse(text.as_bytes()).unwrap();
        assert_eq!(tree.index, 9);
        let found = tree.node(tree.find(&"/d".repeat(LEVELS)).unwrap());
        assert_eq!(found.content, Content::File("a\"\nä".into()));
        assert_eq!((found.modified_index, found.expires), (7, Some(1_797_922_800_500_000_000)));
        for end in (0..text.len()).step_by(text.len() / 5) {
            assert!(parse(&text.as_bytes()[..end]).is_err());
        }
    }

    #[test]
    fn changed_bytes_cause_no_panic() {
        const BYTES: &[u8] = br#"{}[]",:\0-1"#;
        let node =
            node(r#""ExpireTime":"2026-12-22T08:00:00+01:00","Children":{"a":{"Value":"\u0041"},"b":{}}"#);
        let text = format!(r#"{{"Root":{node},"Stats":[1,{{"a":"b"}}],"CurrentIndex":9}}"#).into_bytes();
        for at in 0..text.len() {
            for byte in BYTES {
                let mut changed = text.clone();
                changed[at] = *byte;
                let _ = parse(&changed);
                changed.remove(at);
                let _ = parse(&changed);
            }
        }
    }

    #[test]
    fn errors_have_a_position() {
        for (text, expected) in [
            ("", "byte 0 of the v2 store: expected an object"),
            ("{}", "byte 2 of the v2 store: expected the field Root"),
            (r#"{"Root":{"ModifiedIndex":-1}}"#, "byte 27 of the v2 store: expected a number"),
            (
                r#"{"Root":{"Children":{"a":{"ExpireTime":"soon"}}}}"#,
                "byte 45 of the v2 store: expected a time",
            ),
            (r#"{"Root":{"Other":]}}"#, "byte 17 of the v2 store: expected a value"),
            (r#"{"Root":{"Value":"\"#, "byte 20 of the v2 store: expected the end of a string"),
        ] {
            assert_eq!(parse(text.as_bytes()).unwrap_err(), expected, "{text}");
        }
    }
}
