//! Measured figures: rounds, medians and their text.

use std::time::{Duration, Instant};

use crate::Outcome;

/// Lowest, median and highest result of several rounds.
#[derive(Clone, Copy, Debug)]
pub struct Spread {
    pub lowest: f64,
    pub median: f64,
    pub highest: f64,
}

impl Spread {
    /// `None` if a round has no result.
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let spread =
            Self { lowest: *values.first()?, median: values[values.len() / 2], highest: *values.last()? };
        values.iter().all(|value| value.is_finite()).then_some(spread)
    }

    /// The median with the lowest and highest round, as in `17.4 (17.2–17.7)`.
    pub fn long(&self) -> String {
        if self.lowest == self.highest {
            return number(self.median);
        }
        format!("{} ({}–{})", number(self.median), number(self.lowest), number(self.highest))
    }
}

/// Writes three significant digits, or all digits of an integer part with separators.
fn number(value: f64) -> String {
    let decimals = match value.abs() {
        _ if value.fract() == 0.0 => 0,
        size if size >= 99.95 => 0,
        size if size >= 9.995 => 1,
        _ => 2,
    };
    let text = format!("{value:.decimals$}");
    let (whole, fraction) = text.split_once('.').map_or((&text[..], None), |(w, f)| (w, Some(f)));
    let mut grouped = String::new();
    for (at, digit) in whole.char_indices() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    fraction.map_or(grouped.clone(), |fraction| format!("{grouped}.{fraction}"))
}

/// One measured quantity of several libraries.
pub struct Row {
    /// The label of the row in all tables, with the unit.
    pub name: &'static str,
    /// Library and result, or `None` if the library lacks the operation.
    pub results: Vec<(&'static str, Option<Spread>)>,
}

/// A library with a round of its work. A round returns one number for each row, and NaN where it has none.
pub type Contender<'a, const ROWS: usize> = (&'static str, Box<dyn FnMut() -> Outcome<[f64; ROWS]> + 'a>);

/// Runs the contenders in turn, so that a slow phase of the machine affects all.
///
/// Consecutive contenders with one name are settings of one library. Each row gets the best of them: the highest median if
/// its name says "per second", and otherwise the lowest.
pub fn compare<const ROWS: usize>(
    names: [&'static str; ROWS],
    rounds: usize,
    mut contenders: Vec<Contender<'_, ROWS>>,
) -> Outcome<Vec<Row>> {
    let mut results: Vec<[Vec<f64>; ROWS]> =
        contenders.iter().map(|_| std::array::from_fn(|_| Vec::new())).collect();
    for _ in 0..rounds {
        for ((_, round), results) in contenders.iter_mut().zip(&mut results) {
            for (values, value) in results.iter_mut().zip(round()?) {
                values.push(value);
            }
        }
    }
    let rows = names.into_iter().enumerate().map(|(at, name)| {
        let spreads = results.iter_mut().map(|values| Spread::of(std::mem::take(&mut values[at])));
        let all: Vec<_> = contenders.iter().map(|(library, _)| *library).zip(spreads).collect();
        let sign = if name.contains("per second") { -1.0 } else { 1.0 };
        let best = all.chunk_by(|a, b| a.0 == b.0).map(|settings| {
            let spreads = settings.iter().filter_map(|(_, spread)| *spread);
            (settings[0].0, spreads.min_by(|a, b| (sign * a.median).total_cmp(&(sign * b.median))))
        });
        Row { name, results: best.collect() }
    });
    Ok(rows.collect())
}

/// CPU time of the calling thread in seconds. Unlike the wall clock, it stands still while other programs run.
fn cpu_seconds() -> f64 {
    seconds(libc::CLOCK_THREAD_CPUTIME_ID)
}

fn seconds(clock: libc::clockid_t) -> f64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`.
    assert_eq!(unsafe { libc::clock_gettime(clock, &raw mut time) }, 0);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Runs `work`, which does `count` operations in memory. Returns the CPU time of one in nanoseconds.
pub fn nanos_each(count: u64, work: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
    let start = cpu_seconds();
    work()?;
    Ok((cpu_seconds() - start) * 1e9 / count as f64)
}

/// Runs `work`, which does `count` operations. Returns the CPU time of all threads for one, in microseconds.
pub fn process_micros_each(count: usize, work: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
    let start = seconds(libc::CLOCK_PROCESS_CPUTIME_ID);
    work()?;
    Ok((seconds(libc::CLOCK_PROCESS_CPUTIME_ID) - start) * 1e6 / count as f64)
}

/// Repeats `work` for this time. Returns the CPU time of one call in microseconds.
pub fn micros(length: Duration, mut work: impl FnMut()) -> f64 {
    /// Calls between two looks at the clock.
    const CALLS: u32 = 8;
    work();
    let (start, cpu_start, mut calls) = (Instant::now(), cpu_seconds(), 0);
    loop {
        for _ in 0..CALLS {
            work();
        }
        calls += CALLS;
        if start.elapsed() >= length {
            return (cpu_seconds() - cpu_start) * 1e6 / f64::from(calls);
        }
    }
}

/// Runs `work` once. Returns its duration in milliseconds.
pub fn once(work: impl FnOnce() -> Outcome<()>) -> Outcome<[f64; 1]> {
    let start = Instant::now();
    work()?;
    Ok([start.elapsed().as_secs_f64() * 1000.0])
}

/// A Markdown table of rows with the same libraries.
pub fn table(rows: &[Row]) -> String {
    let Some(first) = rows.first() else { return String::new() };
    let libraries: Vec<&str> = first.results.iter().map(|(library, _)| *library).collect();
    let mut text = format!("| | {} |\n|---|{}\n", libraries.join(" | "), "---|".repeat(libraries.len()));
    for row in rows {
        let cells = row.results.iter().map(|(_, result)| result.map_or("–".into(), |result| result.long()));
        text += &format!("| {} | {} |\n", row.name, cells.collect::<Vec<_>>().join(" | "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits_or_separators() {
        let texts = [0.684, 1.2, 17.44, 99.96, 125.4, 185_817.2, 10.0].map(number);
        assert_eq!(texts, ["0.68", "1.20", "17.4", "100", "125", "185,817", "10"]);
    }

    #[test]
    fn a_library_gets_its_best_settings_in_each_row() {
        let settings = |figures: [f64; 3]| -> Contender<'_, 3> { ("theirs", Box::new(move || Ok(figures))) };
        let contenders = vec![settings([1.0, 1.0, f64::NAN]), settings([2.0, 2.0, 3.0])];
        let rows =
            compare(["get, ns", "puts per second", "open, ms"], 1, contenders).expect("no round fails");
        assert!(table(&rows).ends_with("| get, ns | 1 |\n| puts per second | 2 |\n| open, ms | 3 |\n"));
    }

    #[test]
    fn rounds_alternate_and_a_missing_result_is_a_dash() {
        let order = std::cell::RefCell::new(Vec::new());
        let mut rising = 0.0;
        let ours = || {
            order.borrow_mut().push("ours");
            rising += 1.0;
            Ok([rising, 5.0])
        };
        let theirs = || {
            order.borrow_mut().push("theirs");
            Ok([2.5, f64::NAN])
        };
        let contenders: Vec<Contender<'_, 2>> = vec![("ours", Box::new(ours)), ("theirs", Box::new(theirs))];
        let rows = compare(["first, µs", "second, ms"], 3, contenders).expect("no round fails");
        assert_eq!(*order.borrow(), ["ours", "theirs", "ours", "theirs", "ours", "theirs"]);
        let expected =
            "| | ours | theirs |\n|---|---|---|\n| first, µs | 2 (1–3) | 2.50 |\n| second, ms | 5 | – |\n";
        assert_eq!(table(&rows), expected);
    }
}
