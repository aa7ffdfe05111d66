//! Parameters of a request for keys.

use http::Method;
use stanchion_front::unescaped;

use crate::error::{Code, Error};

/// A checked request for keys, without its path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    /// `prevIndex`; 0 = no condition.
    pub(crate) prev_index: u64,
    /// `prevValue`; never empty.
    pub(crate) prev_value: Option<Vec<u8>>,
    /// `prevExist`.
    pub(crate) prev_exist: Option<bool>,
    /// `waitIndex`; 0 = from now on.
    pub(crate) wait_index: u64,
    /// `recursive`.
    pub(crate) recursive: bool,
    /// `wait`.
    pub(crate) wait: bool,
    /// `dir`.
    pub(crate) dir: bool,
    /// `quorum`.
    pub(crate) quorum: bool,
    /// `stream`.
    pub(crate) stream: bool,
    /// `noValueOnSuccess`.
    pub(crate) no_value_on_success: bool,
    /// `refresh`.
    pub(crate) refresh: bool,
    /// `ttl` in seconds.
    pub(crate) ttl: Option<u64>,
    /// `value`.
    pub(crate) value: Vec<u8>,
}

impl Parameters {
    /// Parses the query string and, for PUT and POST, a form. The form takes precedence.
    ///
    /// # Errors
    /// The first invalid parameter, in etcd's order.
    pub fn parse(method: &Method, query: &str, form: &[u8]) -> Result<Parameters, Error> {
        let form = Form { pairs: [pairs(form)?, pairs(query.as_bytes())?].concat() };
        let mut parameters = Parameters {
            prev_index: form.index("prevIndex")?,
            wait_index: form.index("waitIndex")?,
            recursive: form.flag("recursive")?,
            ..Parameters::default()
        };
        form.flag("sorted")?;
        parameters.wait = form.flag("wait")?;
        parameters.dir = form.flag("dir")?;
        parameters.quorum = form.flag("quorum")?;
        parameters.stream = form.flag("stream")?;
        if parameters.wait && method != Method::GET {
            return Err(Error::new(Code::InvalidField, r#""wait" can only be used with GET requests"#));
        }
        parameters.prev_value = form.get("prevValue").map(<[u8]>::to_vec);
        if parameters.prev_value.as_ref().is_some_and(Vec::is_empty) {
            return Err(Error::new(Code::PrevValueRequired, r#""prevValue" cannot be empty"#));
        }
        parameters.no_value_on_success = form.flag("noValueOnSuccess")?;
        parameters.ttl = match form.get("ttl") {
            None | Some(b"") => None,
            Some(text) => {
                let invalid = || Error::new(Code::BadTtl, r#"invalid value for "ttl""#);
                Some(number(text).ok_or_else(invalid)?)
            }
        };
        let unquoted = |name: &str| Error::new(Code::InvalidField, format!("invalid value for {name}"));
        if let Some(text) = form.get("prevExist") {
            parameters.prev_exist = Some(truth(text).ok_or_else(|| unquoted("prevExist"))?);
        }
        if let Some(text) = form.get("refresh") {
            parameters.refresh = truth(text).ok_or_else(|| unquoted("refresh"))?;
        }
        parameters.value = form.get("value").unwrap_or_default().to_vec();
        if parameters.refresh && !parameters.value.is_empty() {
            return Err(Error::new(Code::RefreshValue, "A value was provided on a refresh"));
        }
        if parameters.refresh && parameters.ttl.is_none() {
            return Err(Error::new(Code::RefreshTtl, "No TTL value set"));
        }
        Ok(parameters)
    }
}

/// Name and value of a parameter.
type Pair = (Vec<u8>, Vec<u8>);

/// Parameters in order of precedence.
struct Form {
    pairs: Vec<Pair>,
}

impl Form {
    fn get(&self, name: &str) -> Option<&[u8]> {
        let found = self.pairs.iter().find(|(key, _)| key == name.as_bytes());
        found.map(|(_, value)| value.as_slice())
    }

    fn index(&self, name: &str) -> Result<u64, Error> {
        let invalid = || Error::new(Code::BadIndex, format!("invalid value for {name:?}"));
        self.get(name).map_or(Ok(0), |text| number(text).ok_or_else(invalid))
    }

    fn flag(&self, name: &str) -> Result<bool, Error> {
        let invalid = || Error::new(Code::InvalidField, format!("invalid value for {name:?}"));
        self.get(name).map_or(Ok(false), |text| truth(text).ok_or_else(invalid))
    }
}

fn number(text: &[u8]) -> Option<u64> {
    let digits = text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text).ok().filter(|_| digits)?.parse().ok()
}

/// Parses a Boolean as Go does.
fn truth(text: &[u8]) -> Option<bool> {
    match text {
        b"1" | b"t" | b"T" | b"true" | b"True" | b"TRUE" => Some(true),
        b"0" | b"f" | b"F" | b"false" | b"False" | b"FALSE" => Some(false),
        _ => None,
    }
}

/// Splits `name=value&…` and decodes both.
fn pairs(text: &[u8]) -> Result<Vec<Pair>, Error> {
    let mut pairs = Vec::new();
    for pair in text.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
        if pair.contains(&b';') {
            return Err(Error::new(Code::InvalidForm, "invalid semicolon separator in query"));
        }
        let equals = pair.iter().position(|byte| *byte == b'=');
        let (name, value) = equals.map_or((pair, &[][..]), |at| (&pair[..at], &pair[at + 1..]));
        pairs.push((unescape(name)?, unescape(value)?));
    }
    Ok(pairs)
}

fn unescape(text: &[u8]) -> Result<Vec<u8>, Error> {
    let spaced: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    // The error shows the bytes as they were sent.
    unescaped(&spaced).map_err(|_| {
        let escape = String::from_utf8_lossy(unescaped(text).err().unwrap_or_default());
        Error::new(Code::InvalidForm, format!("invalid URL escape {escape:?}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(query: &str, form: &str) -> Result<Parameters, Error> {
        Parameters::parse(&Method::PUT, query, form.as_bytes())
    }

    /// The first of repeated names counts, and the index 0 means none.
    #[test]
    fn the_form_precedes_the_query() {
        let parsed = put("value=q&ttl=5&dir=F&prevIndex=0", "value=a+b%2B&value=z&x=1").unwrap();
        assert_eq!(parsed, Parameters { value: b"a b+".to_vec(), ttl: Some(5), ..Parameters::default() });
    }

    /// Parameters are checked in etcd's order, and the first invalid one causes the error.
    #[test]
    fn the_first_invalid_parameter_is_reported() {
        for (query, code, cause) in [
            ("prevIndex=&recursive=x", Code::BadIndex, r#"invalid value for "prevIndex""#),
            ("waitIndex=-1", Code::BadIndex, r#"invalid value for "waitIndex""#),
            ("sorted=tRue", Code::InvalidField, r#"invalid value for "sorted""#),
            ("quorum", Code::InvalidField, r#"invalid value for "quorum""#),
            ("wait=true&prevValue=", Code::InvalidField, r#""wait" can only be used with GET requests"#),
            ("prevValue=&ttl=x", Code::PrevValueRequired, r#""prevValue" cannot be empty"#),
            ("ttl=1.5", Code::BadTtl, r#"invalid value for "ttl""#),
            ("ttl=%2B5", Code::BadTtl, r#"invalid value for "ttl""#),
            ("ttl=18446744073709551616", Code::BadTtl, r#"invalid value for "ttl""#),
            ("prevExist=yes", Code::InvalidField, "invalid value for prevExist"),
            ("refresh=", Code::InvalidField, "invalid value for refresh"),
            ("refresh=true&value=a", Code::RefreshValue, "A value was provided on a refresh"),
            ("refresh=true&ttl=", Code::RefreshTtl, "No TTL value set"),
            ("value=%zz", Code::InvalidForm, r#"invalid URL escape "%zz""#),
            ("value=a;b", Code::InvalidForm, "invalid semicolon separator in query"),
        ] {
            assert_eq!(put(query, ""), Err(Error::new(code, cause)), "{query}");
        }
    }
}
