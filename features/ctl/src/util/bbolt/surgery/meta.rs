//! `meta validate` and `meta update`: check or change meta pages.

use clap::{Args, Subcommand};
use stanchion_bolt::RawMeta;

use super::{Files, database_error};
use crate::failure::Failure;
use crate::util::bbolt::{File, open_raw};
use crate::util::{Context, error};

/// Flags that bbolt writes to a repaired meta page. No program reads them.
const META_FLAG: u32 = 4;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Changes fields of a meta page and updates its checksum.
    #[command(
        after_help = "Example:\n  etcdutl bbolt surgery meta update --fields root:37 --output repaired.db db"
    )]
    Update(Update),
    /// Checks whether the meta pages are valid.
    #[command(after_help = "Example:\n  etcdutl bbolt surgery meta validate db")]
    Validate(File),
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    #[command(flatten)]
    files: Files,
    /// New values, as field:value,field:value. Fields are pageSize, root, freelist and pgid.
    #[arg(long, value_delimiter = ',', value_name = "FIELDS")]
    fields: Vec<String>,
    /// The meta page to change, 0 or 1.
    #[arg(long, default_value_t = 0, value_name = "PAGE")]
    meta_page: u64,
}

pub(super) fn run(context: &mut Context, command: &Command) -> Result<(), Failure> {
    match command {
        Command::Update(update) => run_update(context, update),
        Command::Validate(file) => validate(context, file),
    }
}

fn validate(context: &mut Context, file: &File) -> Result<(), Failure> {
    let path = file.path()?;
    let raw = open_raw(context, path)?;
    for number in 0..2 {
        let meta = raw.meta(number).map_err(|cause| database_error(path, &cause))?;
        context.out.line(match meta.fault() {
            Some(fault) => format!("WARNING: The meta page {number} isn't valid: {fault}!"),
            None => format!("The meta page {number} is valid!"),
        });
    }
    Ok(())
}

fn run_update(context: &mut Context, update: &Update) -> Result<(), Failure> {
    let number = update.meta_page;
    if number > 1 {
        return Err(error(format_args!("invalid meta page id: {number}")));
    }
    let fields: Vec<(&str, u64)> =
        update.fields.iter().map(|field| parse(field)).collect::<Result<_, _>>()?;
    let changed = update.files.repair(context, |file| {
        let before = file.meta(number)?;
        let marked = RawMeta { flags: META_FLAG, ..before };
        let after = fields.iter().fold(marked, |meta, field| with_field(meta, *field)).sealed();
        file.write_meta(number, &after)?;
        Ok(before != after)
    })?;
    context.out.line(if changed {
        format!("The meta page {number} has been updated!")
    } else {
        "Nothing changed!".to_owned()
    });
    Ok(())
}

/// Parses `field:value`. Errors have bbolt's text.
fn parse(field: &str) -> Result<(&str, u64), Failure> {
    let (name, value) = field
        .split_once(':')
        .filter(|(_, value)| !value.contains(':'))
        .ok_or_else(|| error(format_args!("invalid key-value pair: {field}")))?;
    if !["pageSize", "root", "freelist", "pgid"].contains(&name) {
        return Err(error(format_args!("field {name:?} isn't allowed to be updated")));
    }
    let invalid = || error(format_args!("invalid value {value:?} for field {name:?}"));
    let number: u64 = value.parse().map_err(|_| invalid())?;
    if name == "pageSize" && u32::try_from(number).is_err() {
        return Err(invalid());
    }
    Ok((name, number))
}

fn with_field(meta: RawMeta, (name, value): (&str, u64)) -> RawMeta {
    match name {
        "pageSize" => RawMeta { page_size: value as u32, ..meta },
        "root" => RawMeta { root: value, sequence: 0, ..meta },
        "freelist" => RawMeta { freelist: value, ..meta },
        _ => RawMeta { high_water: value, ..meta },
    }
}
