//! Result of a check, printed as text or JSON.

use serde::Serialize;
use serde_json::json;

/// Importance of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A function is unavailable, or data is at risk.
    Error,
    /// A function is slow or will become unavailable.
    Warning,
    /// A setting that may be intentional.
    Note,
}

/// A problem with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Importance.
    pub severity: Severity,
    /// Name of the check, as listed in `docs/troubleshooting.md`.
    pub check: &'static str,
    /// The affected member, endpoint or directory, or `cluster`.
    pub subject: String,
    /// The observed problem with the measured value.
    pub fact: String,
    /// A command or a flag that fixes the problem.
    pub remedy: String,
}

impl Finding {
    pub(super) fn new(
        severity: Severity,
        check: &'static str,
        subject: impl Into<String>,
        fact: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Finding {
        Finding { severity, check, subject: subject.into(), fact: fact.into(), remedy: remedy.into() }
    }
}

/// Sorts findings by severity, errors first.
pub fn sort(findings: &mut [Finding]) {
    findings.sort_by(|a, b| (a.severity, a.check, &a.subject).cmp(&(b.severity, b.check, &b.subject)));
}

/// Formats findings as one line of JSON.
pub fn json(findings: &[Finding]) -> String {
    format!("{}\n", json!({ "findings": findings }))
}

/// Formats findings with their remedies and their number.
pub fn text(findings: &[Finding]) -> String {
    let mut text = String::new();
    for finding in findings {
        let severity = format!("{:?}", finding.severity).to_lowercase();
        text += &format!(
            "{severity:8} {}: {} [{}]\n         fix: {}\n",
            finding.subject, finding.fact, finding.check, finding.remedy
        );
    }
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    let counted = |severity, name: &str| match count(severity) {
        1 => format!("1 {name}"),
        number => format!("{number} {name}s"),
    };
    let counts = [
        counted(Severity::Error, "error"),
        counted(Severity::Warning, "warning"),
        counted(Severity::Note, "note"),
    ];
    text + &counts.join(", ") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_are_printed_with_their_remedy() {
        let mut findings = vec![
            Finding::new(Severity::Note, "learner", "m3", "does not vote", "stanchion ctl member promote 3"),
            Finding::new(Severity::Error, "alarm", "m1", "NOSPACE", "stanchion ctl alarm disarm"),
        ];
        sort(&mut findings);
        assert_eq!(
            text(&findings),
            "error    m1: NOSPACE [alarm]\n         fix: stanchion ctl alarm disarm\n\
             note     m3: does not vote [learner]\n         fix: stanchion ctl member promote 3\n\
             1 error, 0 warnings, 1 note\n"
        );
        assert!(json(&findings).starts_with(r#"{"findings":[{"check":"alarm","fact":"NOSPACE","#));
    }
}
