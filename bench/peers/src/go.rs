//! Builds and runs the program in `go/`, which measures bbolt and etcd's packages.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{Outcome, Settings};

/// The built program.
pub struct Go<'a> {
    settings: &'a Settings,
    dir: TempDir,
}

impl<'a> Go<'a> {
    pub fn build(settings: &'a Settings) -> Outcome<Self> {
        let dir = settings.place()?;
        let status = Command::new("go")
            .args(["build", "-buildvcs=false", "-trimpath", "-o"])
            .arg(dir.path().join("go"))
            .env("CGO_ENABLED", "0")
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("go"))
            .status()
            .map_err(|error| format!("cannot start `go`, which this part needs: {error}"))?;
        if status.success() {
            Ok(Self { settings, dir })
        } else {
            Err("bench/peers/go does not build: see above".into())
        }
    }

    /// Runs one round of a workload in a new directory. Returns the figures of its rows.
    pub fn run<const ROWS: usize>(&self, workload: &str, size: u64) -> Outcome<[f64; ROWS]> {
        let place = self.settings.place()?;
        let mut program = Command::new(self.dir.path().join("go"));
        let output = program.arg(workload).arg(place.path()).arg(size.to_string()).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
        }
        let figures: Vec<f64> =
            String::from_utf8(output.stdout)?.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        figures.try_into().map_err(|_| "the Go program prints another number of figures".into())
    }
}
