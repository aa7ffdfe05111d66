//! Values of flags, in the syntax of Go.

use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction};

/// Lets a flag without a value also accept the form `--flag=false`.
pub(crate) fn as_in_go(arg: Arg) -> Arg {
    if !matches!(arg.get_action(), ArgAction::SetTrue) {
        return arg;
    }
    let arg = arg.action(ArgAction::Set).value_name("BOOL").num_args(0..=1).require_equals(true);
    let arg = arg.default_value("false").default_missing_value("true").hide_default_value(true);
    arg.value_parser(BoolishValueParser::new())
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let nanos =
        stanchion_observe::duration::parse(text).map_err(|error| format!("{error}; write 30s or 1m"))?;
    let nanos = u64::try_from(nanos).map_err(|_| "the duration is negative; write 30s or 1m")?;
    Ok(Duration::from_nanos(nanos))
}
