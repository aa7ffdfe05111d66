//! Replay files: a complete scenario as JSON. They repeat a failure even if later versions generate another
//! scenario from its seed.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::report::COMMIT;
use crate::scenario::{Scenario, ScenarioError};

/// Current version of the file format.
const FORM: u32 = 1;

/// Error of reading or writing a replay file.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The file cannot be read or written.
    #[error("replay file {}: {source}", path.display())]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: std::io::Error,
    },
    /// The file is not a valid replay file.
    #[error("replay file {}: {source}", path.display())]
    Unreadable {
        /// Path of the file.
        path: PathBuf,
        /// Parse error with line, column and expected input.
        source: serde_json::Error,
    },
    /// The format version is not supported.
    #[error("replay file {}: form {found}, this program reads form {FORM}", path.display())]
    Form {
        /// Path of the file.
        path: PathBuf,
        /// Format version of the file.
        found: u32,
    },
    /// The scenario in the file cannot be run.
    #[error("replay file {}: {source}", path.display())]
    Scenario {
        /// Path of the file.
        path: PathBuf,
        /// Invalid value in the scenario.
        source: ScenarioError,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Replay {
    form: u32,
    /// Commit of the simulator that wrote the file. Another commit may run the scenario differently.
    commit: String,
    scenario: Scenario,
}

/// Writes a scenario to a file.
///
/// # Errors
/// [`ReplayError::Io`].
pub fn write(path: &Path, scenario: &Scenario) -> Result<(), ReplayError> {
    let replay = Replay { form: FORM, commit: COMMIT.to_owned(), scenario: scenario.clone() };
    let text = serde_json::to_string_pretty(&replay)
        .map_err(|source| ReplayError::Unreadable { path: path.to_owned(), source })?;
    std::fs::write(path, text + "\n").map_err(|source| ReplayError::Io { path: path.to_owned(), source })
}

/// Reads and validates a scenario.
///
/// # Errors
/// [`ReplayError`].
pub fn read(path: &Path) -> Result<Scenario, ReplayError> {
    let io = |source| ReplayError::Io { path: path.to_owned(), source };
    let text = std::fs::read_to_string(path).map_err(io)?;
    let replay: Replay = serde_json::from_str(&text)
        .map_err(|source| ReplayError::Unreadable { path: path.to_owned(), source })?;
    if replay.form != FORM {
        return Err(ReplayError::Form { path: path.to_owned(), found: replay.form });
    }
    replay.scenario.check().map_err(|source| ReplayError::Scenario { path: path.to_owned(), source })?;
    Ok(replay.scenario)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_comes_back_as_it_was_and_anything_else_is_refused_with_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seed.json");
        for seed in 0..300 {
            let scenario = Scenario { skipped: vec![seed, 9], ..Scenario::of_seed(seed, 500) };
            write(&path, &scenario).unwrap();
            assert_eq!(read(&path).unwrap(), scenario);
        }
        let good = std::fs::read_to_string(&path).unwrap();
        for (bad, reason) in [
            (String::new(), "line 1"),
            (good.replace("\"members\"", "\"membres\""), "unknown field `membres`"),
            (good.replace("\"form\": 1", "\"form\": 2"), "form 2, this program reads form 1"),
            (good.replace("\"keys\": ", "\"keys\": -"), "invalid value"),
            (good.replace("\"steps\": 500", "\"steps\": 0"), "at least one step"),
            (good[..good.len() / 2].to_owned(), "EOF"),
        ] {
            std::fs::write(&path, bad).unwrap();
            let wrong = read(&path).expect_err(reason).to_string();
            assert!(wrong.contains(reason) && wrong.contains("seed.json"), "{wrong}");
        }
        let missing = read(&dir.path().join("none")).expect_err("there is none").to_string();
        assert!(missing.contains("none: No such file"), "{missing}");
    }
}
