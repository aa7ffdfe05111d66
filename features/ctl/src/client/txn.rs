//! The `txn` command: reads conditions and operations from standard input and runs them in one transaction.

use std::io::{self, BufRead};

use clap::{Args, Parser, Subcommand};
use stanchion_client::Operation;
use stanchion_client::compare::{self, Compare, Relation};
use stanchion_client::proto::{RequestOp, TxnRequest};

use crate::args::{self, Parsed};
use crate::client::arguments::Surplus;
use crate::client::global::Global;
use crate::client::kv::{Del, Get, Put};
use crate::client::words;
use crate::failure::{Failure, exit_code};
use crate::numbers;
use crate::output::quoted;

#[derive(Args, Clone, Debug)]
pub(crate) struct Txn {
    /// Print a prompt for each section
    #[arg(short, long)]
    interactive: bool,
    #[command(flatten)]
    surplus: Surplus,
}

impl Txn {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        self.surplus.refuse("txn command does not accept argument")?;
        let session = global.open_without_limit().await?;
        let mut request = TxnRequest::default();
        let prompt = |text: &str| if self.interactive { session.printer.say(text) } else { Ok(()) };
        prompt("compares:")?;
        request.compare = section(&mut io::stdin().lock(), condition)?;
        prompt("success requests (get, put, del):")?;
        request.success = section(&mut io::stdin().lock(), operation)?;
        prompt("failure requests (get, put, del):")?;
        request.failure = section(&mut io::stdin().lock(), operation)?;
        session.printer.print(&session.call(&request).await?)
    }
}

fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::new(exit_code::INVALID_INPUT, reason)
}

/// Reads lines up to the next empty line.
fn section<T>(
    input: &mut impl BufRead,
    read: impl Fn(&[u8]) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let mut items = Vec::new();
    loop {
        let mut line = Vec::new();
        input.read_until(b'\n', &mut line).map_err(invalid)?;
        if !line.ends_with(b"\n") {
            return Err(invalid("EOF"));
        }
        match line.trim_ascii() {
            b"" => return Ok(items),
            line => items.push(read(line)?),
        }
    }
}

/// Parses a condition of the form `TARGET("key") OPERATOR "value"`.
fn condition(line: &[u8]) -> Result<Compare, Failure> {
    let shown = String::from_utf8_lossy(line);
    let malformed = |what: &str| invalid(format!("malformed comparison: {shown}{what}"));
    let (target, rest) = words::split_at_byte(line, b'(').ok_or_else(|| malformed(""))?;
    let target = String::from_utf8_lossy(target);
    let (key, rest) = match words::unquoted(rest.trim_ascii_start()) {
        Some((key, rest)) => (Some(key), rest.strip_prefix(b")")),
        None => (None, None),
    };
    let (operator, rest) = words::first_word(rest.unwrap_or_default().trim_ascii_start());
    let operator = String::from_utf8_lossy(operator);
    let (Some(key), Some((value, _))) = (&key, words::unquoted(rest.trim_ascii_start())) else {
        let key = quoted(key.as_deref().unwrap_or_default());
        return Err(malformed(&format!("; got {target}({key}) {operator} \"\"")));
    };
    let key = key.clone();
    let relation = match &*operator {
        "=" => Relation::Equal,
        "!=" => Relation::NotEqual,
        ">" => Relation::Greater,
        "<" => Relation::Less,
        _ => return Err(malformed(&format!(" (unknown operator {operator})"))),
    };
    let number = |base| {
        let number = numbers::signed(&String::from_utf8_lossy(&value), base);
        number.map_err(|_| invalid(format!("invalid txn compare request: {shown}")))
    };
    Ok(match &*target {
        "ver" | "version" => compare::version(key, relation, number(10)?),
        "c" | "create" => compare::create_revision(key, relation, number(10)?),
        "m" | "mod" => compare::mod_revision(key, relation, number(10)?),
        "val" | "value" => compare::value(key, relation, value),
        "lease" => compare::lease(key, relation, number(16)?),
        _ => return Err(malformed(&format!(" (unknown target {target})"))),
    })
}

/// Commands that are allowed in a transaction.
#[derive(Debug, Parser)]
struct Line {
    #[command(subcommand)]
    operation: Operations,
}

#[derive(Debug, Subcommand)]
enum Operations {
    Get(Get),
    Put(Put),
    Del(Del),
}

/// Parses a `get`, `put` or `del` command with its flags.
fn operation(line: &[u8]) -> Result<RequestOp, Failure> {
    let shown = String::from_utf8_lossy(line);
    let words = words::split(line)?;
    if words.len() < 2 {
        return Err(invalid(format!("invalid txn compare request: {shown}")));
    }
    let Ok(Parsed::Run(Line { operation })) = args::parse::<Line>("txn", &words, None) else {
        return Err(invalid(format!("invalid txn request: {shown}")));
    };
    let operation = match operation {
        Operations::Get(get) => Operation::RequestRange(get.request()?),
        // Standard input contains the transaction, so values cannot be read from there.
        Operations::Put(put) => Operation::RequestPut(put.request(Vec::new)?),
        Operations::Del(del) => Operation::RequestDeleteRange(del.request()?),
    };
    Ok(RequestOp { request: Some(operation) })
}

#[cfg(test)]
mod tests {
    use stanchion_client::op;

    use super::*;

    #[test]
    fn conditions_are_read() {
        let equal =
            |line: &str, expected| assert_eq!(condition(line.as_bytes()).unwrap(), expected, "{line}");
        equal(r#"val("a") = "1""#, compare::value("a", Relation::Equal, "1"));
        equal(r#"mod("a b")  >  "3""#, compare::mod_revision("a b", Relation::Greater, 3));
        equal(r#"ver("a") != "0""#, compare::version("a", Relation::NotEqual, 0));
        equal(r#"create("a") < "7""#, compare::create_revision("a", Relation::Less, 7));
        equal(r#"lease("a") = "1f""#, compare::lease("a", Relation::Equal, 31));
    }

    #[test]
    fn unusable_lines_are_explained_like_etcds_tool_does() {
        let failure = |result: Result<Vec<RequestOp>, Failure>| result.unwrap_err().to_string();
        let condition = |line: &str| failure(condition(line.as_bytes()).map(|_| Vec::new()));
        let operation = |line: &str| failure(operation(line.as_bytes()).map(|_| Vec::new()));
        for (text, expected) in [
            (
                condition(r#"foo("k1") = "zzz""#),
                r#"malformed comparison: foo("k1") = "zzz" (unknown target foo)"#,
            ),
            (condition(r#"val(k1) = "zzz""#), r#"malformed comparison: val(k1) = "zzz"; got val("")  """#),
            (condition(r#"mod("k") = "x""#), r#"invalid txn compare request: mod("k") = "x""#),
            (operation("put"), "invalid txn compare request: put"),
            (operation("bad k1"), "invalid txn request: bad k1"),
            (failure(section(&mut &b"put a b"[..], super::operation)), "EOF"),
        ] {
            assert_eq!(text, format!("Error: {expected}\n"));
        }
    }

    #[test]
    fn operations_take_the_flags_of_the_commands() {
        let expected: RequestOp = op::get("a").prefix().limit(3).into();
        assert_eq!(operation(b"get a --prefix --limit 3").unwrap(), expected);
        let expected: RequestOp = op::put("a", "b c").lease(16).into();
        assert_eq!(operation(b"put --lease=10 a 'b c'").unwrap(), expected);
        let expected: RequestOp = op::delete("a").prev_kv().into();
        assert_eq!(operation(b"del a --prev-kv").unwrap(), expected);
    }

    #[test]
    fn keys_and_values_keep_their_bytes() {
        let expected = compare::value(b"\xff", Relation::Equal, b"\xfe\xfd");
        assert_eq!(condition(b"val(\"\xff\") = \"\\xfe\xfd\"").unwrap(), expected);
        let expected: RequestOp = op::put(b"\xff", b"\xfe \xfd").into();
        assert_eq!(operation(b"put \xff '\xfe \xfd'").unwrap(), expected);
    }
}
