//! The proto3 JSON mapping with the rules of etcd's gateway: reading, writing, and field types that are read
//! differently from those of the generator `pbjson-build` (`libs/api/generate` inserts them).
//!
//! Out: proto field names, 64-bit integers as strings, bytes as padded base64, enums by name, zero values left out.
//! In: proto or lowerCamel names, unknown fields ignored, `null` is unset, integers as numbers or strings, enums by
//! name or number. No HTTP lives here.

use std::fmt;
use std::marker::PhantomData;

use base64::alphabet::{Alphabet, STANDARD, URL_SAFE};
use base64::engine::general_purpose;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine as _};
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use serde::{Deserialize, Serialize};

/// Why JSON text was refused.
#[derive(Debug)]
pub enum JsonError {
    /// The text is invalid JSON, or does not fit the message.
    Read(serde_json::Error),
    /// A field does not accept its value.
    Field {
        /// The field's name as the text has it.
        field: String,
        /// The beginning of the value as the text has it.
        value: String,
        /// The reason.
        error: serde_json::Error,
    },
    /// The message holds a value that has no JSON form, such as an enum number without a name.
    Write(serde_json::Error),
}

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(error) => f.write_str(&brief(error)),
            Self::Field { field, value, error } => {
                write!(f, "invalid value for field {field}: {value} ({})", brief(error))
            }
            Self::Write(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for JsonError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        let (Self::Read(error) | Self::Field { error, .. } | Self::Write(error)) = self;
        Some(error)
    }
}

/// The text of `error`, or its place alone if the text repeats a long value.
fn brief(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if text.len() <= 200 { text } else { format!("at line {} column {}", error.line(), error.column()) }
}

/// Reads the first JSON value of `text`; the rest is ignored, and empty text is an empty message.
pub fn read_first<T: DeserializeOwned + Default>(text: &[u8]) -> Result<T, JsonError> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<T>();
    match values.next() {
        None => Ok(T::default()),
        Some(read) => read.map_err(|error| JsonError::reading(text, error)),
    }
}

impl JsonError {
    /// Explains why `text` was not read.
    pub fn reading(text: &[u8], error: serde_json::Error) -> JsonError {
        // A field that comes twice is named by the library.
        let is_about_a_value = error.is_data() && !error.to_string().starts_with("duplicate field");
        match place::of(text, &error) {
            Some((field, value)) if is_about_a_value => JsonError::Field { field, value, error },
            _ => JsonError::Read(error),
        }
    }
}

/// Writes one message.
pub fn write<T: Serialize>(message: &T) -> Result<Vec<u8>, JsonError> {
    serde_json::to_vec(message).map_err(JsonError::Write)
}

/// An integer given as number or decimal string; integral forms such as `1.0` and `1e3` count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Integer<T>(
    /// The integer.
    pub T,
);

/// Largest magnitude at which every integer has its own `f64`.
const EXACT: f64 = 9_007_199_254_740_992.0;

struct IntegerVisitor<T>(PhantomData<T>);

impl<T: TryFrom<i128>> IntegerVisitor<T> {
    fn fit<E: de::Error>(value: i128) -> Result<Integer<T>, E> {
        T::try_from(value)
            .map(Integer)
            .map_err(|_| E::custom(format_args!("integer {value} does not fit the field")))
    }

    fn fit_float<E: de::Error>(value: f64) -> Result<Integer<T>, E> {
        if value.fract() != 0.0 || value.abs() > EXACT {
            return Err(E::custom(format_args!("{value} is not an integer")));
        }
        Self::fit(value as i128)
    }
}

impl<T: TryFrom<i128>> Visitor<'_> for IntegerVisitor<T> {
    type Value = Integer<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an integer or a string that holds one")
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Self::Value, E> {
        Self::fit(value.into())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Self::Value, E> {
        Self::fit(value.into())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Self::Value, E> {
        Self::fit_float(value)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        // `i128` and `f64` both read forms that JSON numbers do not have, such as "+1" and "inf".
        if !text.starts_with(|c: char| c == '-' || c.is_ascii_digit()) {
            return Err(E::invalid_value(de::Unexpected::Str(text), &self));
        }
        if let Ok(value) = text.parse::<i128>() {
            return Self::fit(value);
        }
        match text.parse::<f64>() {
            Ok(value) if value.is_finite() => Self::fit_float(value),
            _ => Err(E::invalid_value(de::Unexpected::Str(text), &self)),
        }
    }
}

impl<'de, T: TryFrom<i128>> Deserialize<'de> for Integer<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(IntegerVisitor(PhantomData))
    }
}

/// An enum by name or number. An unknown number is kept for the server's own checks; an unknown name is unset (`None`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenEnum<E>(
    /// The enum's number.
    pub Option<i32>,
    PhantomData<E>,
);

struct OpenEnumVisitor<E>(PhantomData<E>);

impl<'de, N: Deserialize<'de> + Into<i32>> Visitor<'de> for OpenEnumVisitor<N> {
    type Value = OpenEnum<N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an enum's name or number")
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Self::Value, E> {
        let number = i32::try_from(value).map_err(E::custom)?;
        Ok(OpenEnum(Some(number), PhantomData))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Self::Value, E> {
        let number = i32::try_from(value).map_err(E::custom)?;
        Ok(OpenEnum(Some(number), PhantomData))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Self::Value, E> {
        let Integer(number) = IntegerVisitor::<i32>::fit_float(value)?;
        Ok(OpenEnum(Some(number), PhantomData))
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Self::Value, E> {
        let known = N::deserialize(StrDeserializer::<E>::new(name)).ok();
        Ok(OpenEnum(known.map(Into::into), PhantomData))
    }
}

impl<'de, N: Deserialize<'de> + Into<i32>> Deserialize<'de> for OpenEnum<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OpenEnumVisitor(PhantomData))
    }
}

/// Bytes in base64 as Go reads it: with either alphabet, line breaks anywhere and any value in unused bits. Padding is
/// required if the length of the text, line breaks included, is a multiple of four, and refused otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Base64<T>(
    /// The bytes.
    pub T,
);

/// Bytes as padded base64, for the generated code.
pub(crate) fn to_base64(bytes: impl AsRef<[u8]>) -> String {
    general_purpose::STANDARD.encode(bytes)
}

struct Base64Visitor<T>(PhantomData<T>);

fn decode(text: &str) -> Result<Vec<u8>, DecodeError> {
    const fn engine(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
        let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
        GeneralPurpose::new(alphabet, config.with_decode_padding_mode(padding))
    }
    let alphabet = if text.contains(['-', '_']) { &URL_SAFE } else { &STANDARD };
    let padding = match text.len() % 4 {
        0 => DecodePaddingMode::RequireCanonical,
        _ => DecodePaddingMode::RequireNone,
    };
    let engine = engine(alphabet, padding);
    if !text.contains(['\r', '\n']) {
        return engine.decode(text);
    }
    engine.decode(text.replace(['\r', '\n'], ""))
}

impl<T: From<Vec<u8>>> Visitor<'_> for Base64Visitor<T> {
    type Value = Base64<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a base64 string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        decode(text).map(|bytes| Base64(bytes.into())).map_err(E::custom)
    }
}

impl<'de, T: From<Vec<u8>>> Deserialize<'de> for Base64<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Base64Visitor(PhantomData))
    }
}

mod place {
    //! Finds the field of an error, because the JSON library reports only line and column.

    /// Longest part of a name or value that is repeated in an error, in bytes.
    const SHOWN: usize = 100;

    /// Bytes between strings, numbers and words.
    const PUNCTUATION: &[u8] = b",:{}[] \t\r\n";

    /// Name and value of the last field that begins before the place of `error`.
    pub(super) fn of(text: &[u8], error: &serde_json::Error) -> Option<(String, String)> {
        let lines = text.split_inclusive(|&byte| byte == b'\n');
        let before: usize = lines.take(error.line().checked_sub(1)?).map(<[u8]>::len).sum();
        let end = (before + error.column()).min(text.len());
        let (mut name, mut value) = (None, None);
        let mut at = 0;
        // Errors about the type of a value are placed before it.
        while at < end || (name.is_some() && value.is_none() && at < text.len()) {
            let length = match text[at] {
                b'"' => string_len(&text[at..]),
                byte if PUNCTUATION.contains(&byte) => 1,
                _ => text[at..].iter().take_while(|byte| !PUNCTUATION.contains(byte)).count(),
            };
            match text[at] {
                b':' => name = value.take(),
                b',' | b'}' | b']' | b' ' | b'\t' | b'\r' | b'\n' => {}
                _ => value = Some(&text[at..at + length]),
            }
            at += length;
        }
        let shown = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN)]).into_owned();
        Some((shown(name?).trim_matches('"').to_owned(), shown(value?)))
    }

    /// Length of the string that `text` begins with, quotes included.
    fn string_len(text: &[u8]) -> usize {
        let mut escaped = false;
        let end = text.iter().skip(1).position(|&byte| {
            let ends = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            ends
        });
        end.map_or(text.len(), |end| end + 2)
    }
}
