//! Tables with box-drawing characters, as etcd's tools print them.

use unicode_width::UnicodeWidthStr as _;

/// Formats a table with a centred header in capitals and right-aligned cells. Each row must have as many
/// cells as the header.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let widths: Vec<usize> = (0..header.len())
        .map(|column| {
            let cells = rows.iter().map(|row| row[column].width());
            cells.chain([header[column].width()]).max().unwrap_or_default()
        })
        .collect();
    let rule = |left: char, cross: char, right: char| {
        let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", lines.join(&cross.to_string()))
    };
    let row = |cells: Vec<String>| format!("│{}│\n", cells.join("│"));
    let mut text = rule('┌', '┬', '┐');
    text +=
        &row(header.iter().zip(&widths).map(|(name, &width)| centred(&name.to_uppercase(), width)).collect());
    text += &rule('├', '┼', '┤');
    for cells in rows {
        text += &row(cells.iter().zip(&widths).map(|(cell, &width)| right(cell, width)).collect());
    }
    text + &rule('└', '┴', '┘')
}

fn centred(text: &str, width: usize) -> String {
    let free = width - text.width();
    format!(" {}{text}{} ", " ".repeat(free / 2), " ".repeat(free - free / 2))
}

fn right(text: &str, width: usize) -> String {
    format!(" {}{text} ", " ".repeat(width - text.width()))
}

#[cfg(test)]
mod tests {
    use super::table;

    /// Output of `etcdctl member list -w table` of etcd 3.7.1.
    const OF_ETCD: &str = "\
┌──────────────────┬─────────┬──────┬───────────────────────┬───────────────────────┬────────────┐
│        ID        │ STATUS  │ NAME │      PEER ADDRS       │     CLIENT ADDRS      │ IS LEARNER │
├──────────────────┼─────────┼──────┼───────────────────────┼───────────────────────┼────────────┤
│ 4c1ea65146bfa19e │ started │   m1 │ http://127.0.0.1:2380 │ http://127.0.0.1:2379 │      false │
└──────────────────┴─────────┴──────┴───────────────────────┴───────────────────────┴────────────┘
";

    #[test]
    fn a_table_is_equal_to_etcds() {
        let header = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];
        let row =
            ["4c1ea65146bfa19e", "started", "m1", "http://127.0.0.1:2380", "http://127.0.0.1:2379", "false"];
        assert_eq!(table(&header, &[row.map(str::to_owned).to_vec()]), OF_ETCD);
    }
}
