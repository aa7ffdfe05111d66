//! The log output `systemd/journal`: one datagram per line, in the native protocol of journald.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

/// Socket of journald.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// Sends lines with the priority of their level. Lines that journald does not take go to stderr.
pub(super) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
    /// Name of the program, for `journalctl -t`.
    identifier: String,
}

impl Journal {
    pub(super) fn open(path: &Path) -> io::Result<Journal> {
        UnixDatagram::unbound()?.connect(path)?;
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let identifier = program.file_name().unwrap_or_default().to_string_lossy().replace('\n', " ");
        // A connected socket would not survive a new socket file.
        Ok(Journal { socket: UnixDatagram::unbound()?, path: path.to_owned(), identifier })
    }
}

impl Write for Journal {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let message = line.strip_suffix(b"\n").unwrap_or(line);
        let fields = format!("PRIORITY={}\nSYSLOG_IDENTIFIER={}\nMESSAGE\n", priority(line), self.identifier);
        let datagram = [fields.as_bytes(), &(message.len() as u64).to_le_bytes(), message, b"\n"].concat();
        if self.socket.send_to(&datagram, &self.path).is_err() {
            io::stderr().write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the syslog priority. The level is the first field of a JSON line, and the second column of other lines.
fn priority(line: &[u8]) -> u8 {
    let level = line.strip_prefix(br#"{"level":""#).or_else(|| line.split(|byte| *byte == b'\t').nth(1));
    let is = |name: &str| level.is_some_and(|level| level.starts_with(name.as_bytes()));
    [("error", 3), ("warn", 4), ("debug", 7)]
        .into_iter()
        .find(|(name, _)| is(name))
        .map_or(6, |(_, number)| number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_a_datagram_with_its_priority() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        assert!(Journal::open(&path).is_err(), "without journald");
        let journald = UnixDatagram::bind(&path).unwrap();
        let mut journal = Journal::open(&path).unwrap();
        for (message, priority) in
            [(r#"{"level":"warn","msg":"error"}"#, 4), ("time\terror\ta\nb", 3), (r#"{"level":"info"}"#, 6)]
        {
            journal.write_all(format!("{message}\n").as_bytes()).unwrap();
            let mut datagram = [0; 256];
            let length = journald.recv(&mut datagram).unwrap();
            let (identifier, size) = (&journal.identifier, char::from(message.len() as u8));
            let expected = format!(
                "PRIORITY={priority}\nSYSLOG_IDENTIFIER={identifier}\nMESSAGE\n{size}\0\0\0\0\0\0\0{message}\n"
            );
            assert_eq!(String::from_utf8_lossy(&datagram[..length]), expected);
        }
    }
}
