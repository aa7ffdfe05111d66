//! `completion`: prints completion scripts for shells.

use std::str::FromStr as _;

use clap_complete::Shell;

use super::{Context, error, only};
use crate::completion::script;
use crate::failure::Failure;
use crate::tools::Tools;

pub(super) fn run(context: &mut Context, shells: &[String], tools: Tools) -> Result<(), Failure> {
    let name = only(shells)?;
    let shell = Shell::from_str(name).ok().filter(|shell| *shell != Shell::Elvish).ok_or_else(|| {
        error(format_args!("invalid argument {name:?} for {:?}", format!("{} completion", context.program)))
    })?;
    let script = script(shell, context.program, super::completed(context.program), tools);
    context.out.print(String::from_utf8_lossy(&script));
    Ok(())
}
