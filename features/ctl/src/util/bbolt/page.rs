//! `page` and `page-item`: print the contents of single pages, also from damaged files.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;
use stanchion_bolt::{Error, RawContent, RawFile, RawMeta, RawPage};

use super::value::{ENCODINGS, Encoding, is_text};
use super::{database_error, file_and_numbers, number, open_raw};
use crate::failure::Failure;
use crate::output::quoted;
use crate::util::{Context, error};

const SEPARATOR: &str = "===============================================";

#[derive(Debug, Args)]
pub(crate) struct Page {
    /// The database file, followed by page numbers.
    file_and_pages: Vec<OsString>,
    /// Print all pages.
    #[arg(long)]
    all: bool,
    #[arg(long, default_value = "auto", value_name = "FORMAT", help = format!("How values are shown. {ENCODINGS}"))]
    format_value: String,
}

#[derive(Debug, Args)]
pub(crate) struct Item {
    /// The database file, the page number, and the element index, counted from 0.
    file_page_and_item: Vec<OsString>,
    /// Print only the key.
    #[arg(long)]
    key_only: bool,
    /// Print only the value.
    #[arg(long)]
    value_only: bool,
    #[arg(long, default_value = "auto", help = format!("How key and value are shown. {ENCODINGS}"))]
    format: String,
}

pub(super) fn run(context: &mut Context, page: &Page) -> Result<(), Failure> {
    let (path, pages) = file_and_numbers(&page.file_and_pages)?;
    match (page.all, pages.is_empty()) {
        (false, true) => return Err(error("page id required")),
        (true, false) => return Err(error("invalid args: either use '--all' or 'pageid...'")),
        _ => {}
    }
    let encoding = page.format_value.parse::<Encoding>()?;
    let file = open_raw(context, path)?;
    if !page.all {
        for (i, id) in pages.into_iter().enumerate() {
            print(context, &file, id, encoding, i == 0);
        }
        return Ok(());
    }
    let end = file.newest_meta().map_err(|cause| database_error(path, &cause))?.1.high_water;
    let mut id = 0;
    while id < end && !context.out.is_closed() {
        id += print(context, &file, id, encoding, id == 0);
    }
    Ok(())
}

/// Prints a page, or the reason why it cannot be read. Returns the number of pages that it occupies,
/// including overflow pages.
fn print(context: &mut Context, file: &RawFile, id: u64, encoding: Encoding, is_first: bool) -> u64 {
    let out = &mut context.out;
    if !is_first {
        out.line(SEPARATOR);
    }
    let described = file.page(id).and_then(|page| {
        out.line(format_args!("Page ID:    {}", page.id()));
        out.line(format_args!("Page Type:  {}", page.type_name()));
        out.line(format_args!("Total Size: {} bytes", page.size()));
        out.line(format_args!("Overflow pages: {}", page.overflow()));
        for line in content(&page, encoding)? {
            out.data_line(&line);
        }
        Ok(u64::from(page.overflow()) + 1)
    });
    described.unwrap_or_else(|cause| {
        out.line(format_args!("Printing page {id} failed: {cause}. Continuing..."));
        1
    })
}

/// Returns the lines below the page header.
fn content(page: &RawPage, encoding: Encoding) -> Result<Vec<Vec<u8>>, Error> {
    if let Some(meta) = page.meta() {
        return Ok(meta_lines(&meta));
    }
    let mut lines = Vec::new();
    if page.type_name() == "freelist" {
        let pages = page.free_pages()?;
        lines.push(format!("Item Count: {}", pages.len()).into_bytes());
        lines.push(format!("Overflow: {}", page.overflow()).into_bytes());
        lines.push(Vec::new());
        lines.extend(pages.iter().map(|page| page.to_string().into_bytes()));
        lines.push(Vec::new());
        return Ok(lines);
    }
    if !matches!(page.type_name().as_str(), "leaf" | "branch") {
        return Ok(lines);
    }
    lines.push(format!("Item Count: {}", page.count()).into_bytes());
    lines.push(Vec::new());
    for element in page.elements()? {
        let key = if is_text(element.key) { quoted(element.key) } else { hex::encode(element.key) };
        let content = match element.content {
            RawContent::Page(page) => format!("<pgid={page}>").into_bytes(),
            RawContent::Bucket { root, sequence, .. } => format!("<pgid={root},seq={sequence}>").into_bytes(),
            RawContent::Value(value) => encoding.encode(value),
        };
        lines.push([key.as_bytes(), b": ", &content].concat());
    }
    lines.push(Vec::new());
    Ok(lines)
}

fn meta_lines(meta: &RawMeta) -> Vec<Vec<u8>> {
    [
        format!("Version:    {}", meta.version),
        format!("Page Size:  {} bytes", meta.page_size),
        format!("Flags:      {:08x}", meta.flags),
        format!("Root:       <pgid={}>", meta.root),
        format!("Freelist:   <pgid={}>", meta.freelist),
        format!("HWM:        <pgid={}>", meta.high_water),
        format!("Txn ID:     {}", meta.txid),
        format!("Checksum:   {:016x}", meta.checksum),
        String::new(),
    ]
    .map(String::into_bytes)
    .to_vec()
}

pub(super) fn item(context: &mut Context, item: &Item) -> Result<(), Failure> {
    let [file, page, index] = &item.file_page_and_item[..] else {
        return Err(error(format_args!("accepts 3 arg(s), received {}", item.file_page_and_item.len())));
    };
    let (page, index) = (number(page)?, number(index)?);
    if item.key_only && item.value_only {
        return Err(error("the --key-only or --value-only flag may be set, but not both"));
    }
    let (path, encoding) = (Path::new(file), item.format.parse::<Encoding>()?);
    let failed = |cause: Error| database_error(path, &cause);
    let page = open_raw(context, path)?.page(page).map_err(failed)?;
    if index >= u64::from(page.count()) {
        return Err(error(format_args!(
            "leafPageElement: expected item index less than {}, but got {index}",
            page.count()
        )));
    }
    if page.type_name() != "leaf" {
        return Err(error(format_args!(
            "leafPageElement: expected page type of 'leaf', but got '{}'",
            page.type_name()
        )));
    }
    let element = page.elements().map_err(failed)?[index as usize];
    if !item.value_only {
        context.out.data_line(&encoding.encode(element.key));
    }
    if !item.key_only
        && let RawContent::Value(bytes) | RawContent::Bucket { bytes, .. } = element.content
    {
        context.out.data_line(&encoding.encode(bytes));
    }
    Ok(())
}
