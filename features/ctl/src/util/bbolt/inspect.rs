//! `inspect`: prints the bucket tree as JSON.

use std::fmt::Write as _;
use std::path::Path;

use serde_json::Value;
use stanchion_bolt::{Bucket, Error};

use super::{begin, database_error};
use crate::failure::Failure;
use crate::util::Context;

pub(super) fn run(context: &mut Context, path: &Path) -> Result<(), Failure> {
    let tx = begin(context, path)?;
    // Checked first, because a damaged file may have buckets that contain each other, which would cause
    // endless recursion.
    tx.bucket_stats().map_err(|cause| database_error(path, &cause))?;
    let mut text = String::new();
    describe(&mut text, b"root", &tx.root(), 0).map_err(|cause| database_error(path, &cause))?;
    context.out.line(text);
    Ok(())
}

/// Appends one bucket and its nested buckets. Each level is indented by four spaces, as in bbolt.
fn describe(text: &mut String, name: &[u8], bucket: &Bucket<'_>, depth: usize) -> Result<(), Error> {
    let (mut keys, mut nested) = (0, Vec::new());
    for entry in bucket.iter() {
        match entry? {
            (_, Some(_)) => keys += 1,
            (name, None) => nested.extend(bucket.bucket(name)?.map(|bucket| (name, bucket))),
        }
    }
    let indent = "    ".repeat(depth);
    let name = Value::from(String::from_utf8_lossy(name));
    let _ = write!(text, "{indent}{{\n{indent}    \"name\": {name},\n{indent}    \"keyN\": {keys}");
    for (i, (name, bucket)) in nested.iter().enumerate() {
        text.push_str(",\n");
        if i == 0 {
            let _ = writeln!(text, "{indent}    \"buckets\": [");
        }
        describe(text, name, bucket, depth + 2)?;
    }
    if !nested.is_empty() {
        let _ = write!(text, "\n{indent}    ]");
    }
    let _ = write!(text, "\n{indent}}}");
    Ok(())
}
