//! Fuzzes the parser of `.snap` files with arbitrary bytes. It must return an error, or a snapshot that is
//! equal after it is saved and loaded again. The decoder of streams gets the same bytes, and then their encoding.
use std::io::{self, Read, Write};
use std::sync::Arc;

use stanchion_disk::SimDisk;
use stanchion_snap::stream::{Decoder, Encoder};
use stanchion_snap::{Snapshotter, decode};

pub(crate) fn run(bytes: &[u8]) {
    if let Ok(len) = io::copy(&mut Decoder::new(bytes, 0), &mut io::sink()) {
        assert!(len < bytes.len() as u64);
    }
    let (mut encoder, mut decoded) = (Encoder::new(Vec::new(), 0), Vec::new());
    let encoded = encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("encode");
    Decoder::new(&encoded[..], 0).read_to_end(&mut decoded).expect("decode");
    assert_eq!(decoded, bytes);

    let Ok(snapshot) = decode(bytes.to_vec().into()) else { return };
    let (snapshots, _) = Snapshotter::open(Arc::new(SimDisk::new(1)), "/snap").expect("open");
    snapshots.save(snapshot.term, snapshot.index, &snapshot.data).expect("save");
    assert_eq!(snapshots.load_newest().expect("load"), (Some(snapshot), vec![]));
}
