//! Reads and writes the objects of an archive, and verifies each of them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::ops::ControlFlow;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread::{self, Builder};

use bytes::Bytes;
use ring::digest::{Context, SHA256};

use crate::format::{Batch, Complete, Damage, Keys, decode, has_first_key, open, seal};
use crate::name::{Base, Name, Segment};
use crate::replay::Error;
use crate::target::Target;

/// Maximum number of concurrent requests.
const REQUESTS: usize = 64;
/// Memory for objects that are read ahead, in bytes.
const AHEAD_BYTES: usize = 128 << 20;

/// Access to the objects of an archive.
#[derive(Clone, Debug)]
pub struct Objects {
    target: Arc<dyn Target>,
    keys: Keys,
    requests: usize,
}

impl Objects {
    /// Creates the access.
    #[must_use]
    pub fn new(target: Arc<dyn Target>, keys: Keys) -> Objects {
        Objects { target, keys, requests: REQUESTS }
    }

    /// Limits the number of concurrent requests. With one, their order is deterministic.
    #[must_use]
    pub fn with_requests(self, requests: usize) -> Objects {
        Objects { requests: requests.max(1), ..self }
    }

    /// The target.
    #[must_use]
    pub fn target(&self) -> &dyn Target {
        &*self.target
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    fn get(&self, name: &str) -> Result<Bytes, Error> {
        self.target.get(name).map_err(|cause| Error::Read { name: name.to_owned(), cause })
    }

    /// Reads the content of an object.
    ///
    /// # Errors
    /// [`Error::Read`], [`Error::Object`].
    pub fn read(&self, name: Name) -> Result<Bytes, Error> {
        let text = name.to_string();
        open(&text, &self.get(&text)?, &self.keys).map_err(|cause| Error::damaged(name, cause))
    }

    /// Whether an object has the key that new objects get.
    pub(crate) fn has_first_key(&self, name: Name) -> Result<bool, Error> {
        Ok(has_first_key(&self.get(&name.to_string())?, &self.keys))
    }

    /// Reads a segment and compares its content with its name.
    ///
    /// # Errors
    /// [`Error::Read`], [`Error::Object`].
    pub fn segment(&self, segment: &Segment) -> Result<Vec<Batch>, Error> {
        let name = Name::Segment(*segment);
        let batches = decode(self.read(name)?).map_err(|cause| Error::damaged(name, cause))?;
        let ends =
            (batches.first().map(Batch::first), batches.last().map(|batch| (batch.last(), batch.revision)));
        if ends != (Some(segment.first), Some((segment.last.index, segment.last.revision))) {
            return Err(Error::damaged(
                name,
                Damage::Content("its entries are not those of its name".to_owned()),
            ));
        }
        Ok(batches)
    }

    /// Reads segments ahead, and passes them to `take` in their order until it breaks.
    ///
    /// # Errors
    /// Those of `take`.
    pub fn segments<E>(
        &self,
        segments: impl IntoIterator<Item = Segment>,
        take: impl FnMut(Segment, Result<Vec<Batch>, Error>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let bytes = |read: &Result<Vec<Batch>, Error>| read.iter().flatten().map(Batch::bytes).sum();
        self.ahead(segments, |segment| self.segment(segment), bytes, take)
    }

    /// Reads the object that completes a base.
    pub(crate) fn complete(&self, base: &Base) -> Result<Complete, Error> {
        let name = Name::Complete(*base);
        Complete::decode(self.read(name)?).map_err(|cause| Error::damaged(name, cause))
    }

    /// Reads a base and passes its content on in parts, each with the size of the whole base.
    ///
    /// # Errors
    /// [`Error::Read`], [`Error::Object`], and those of `write`.
    pub fn base(
        &self,
        base: &Base,
        mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
    ) -> Result<(), Error> {
        let complete = self.complete(base)?;
        let (mut hash, mut size) = (Context::new(&SHA256), 0);
        let bytes = |read: &Result<Bytes, Error>| read.as_ref().map_or(0, Bytes::len);
        let read = |part: &u64| self.read(Name::Part(*base, *part));
        self.ahead(0..complete.parts, read, bytes, |_, content| {
            let content = content?;
            hash.update(&content);
            size += content.len() as u64;
            write(&content, complete.size)?;
            Ok::<_, Error>(ControlFlow::Continue(()))
        })?;
        if size != complete.size || hash.finish().as_ref() != complete.hash {
            return Err(Error::damaged(Name::Complete(*base), Damage::Hash));
        }
        Ok(())
    }

    /// Creates the object called `name`.
    pub(crate) fn pack(&self, name: &str, content: &[u8]) -> Bytes {
        seal(name, content, &self.keys)
    }

    /// Writes an object and reads it back.
    pub(crate) fn write(&self, name: impl ToString, content: &[u8]) -> Result<(), Error> {
        let name = name.to_string();
        self.write_packed(&name, &self.pack(&name, content))
    }

    /// Writes the result of [`pack`](Self::pack) and reads it back. Deletes another object of this name, so that a repetition
    /// can succeed.
    pub(crate) fn write_packed(&self, name: &str, object: &Bytes) -> Result<(), Error> {
        self.target.put(name, object.clone())?;
        let stored = self.get(name)?;
        // An earlier attempt has another salt.
        let content = |object| open(name, object, &self.keys).ok();
        if stored == object || content(&stored).is_some_and(|stored| Some(stored) == content(object)) {
            return Ok(());
        }
        self.target.delete(name)?;
        Err(Error::damaged(
            name,
            Damage::Content("the target returns other bytes than the written ones".to_owned()),
        ))
    }

    /// Deletes objects concurrently.
    ///
    /// # Errors
    /// [`Error::Target`]. Some of the objects may be deleted.
    pub fn delete(&self, names: impl IntoIterator<Item = String>) -> Result<(), Error> {
        Ok(self.all(names, |name| self.target.delete(name), |_, deleted| deleted)?)
    }

    /// Runs requests with small results concurrently, and returns the results in their order.
    pub(crate) fn map<I: Send, T: Send>(
        &self,
        items: impl IntoIterator<Item = I>,
        request: impl Fn(&I) -> T + Sync,
    ) -> Vec<(I, T)> {
        let mut results = Vec::new();
        let Ok(()) = self.all(items, request, |item, result| {
            results.push((item, result));
            Ok::<_, Infallible>(())
        });
        results
    }

    /// Runs requests with small results concurrently, and passes the results to `take` in their order.
    pub(crate) fn all<I: Send, T: Send, E>(
        &self,
        items: impl IntoIterator<Item = I>,
        request: impl Fn(&I) -> T + Sync,
        mut take: impl FnMut(I, T) -> Result<(), E>,
    ) -> Result<(), E> {
        self.ahead(items, request, |_| 0, |item, result| take(item, result).map(ControlFlow::Continue))
    }

    /// Runs `request` for the next items on other threads while `take` gets the results in their order. Each result allows one
    /// more concurrent request, as long as results of its size fit into the memory.
    fn ahead<I: Send, T: Send, E>(
        &self,
        items: impl IntoIterator<Item = I>,
        request: impl Fn(&I) -> T + Sync,
        bytes: impl Fn(&T) -> usize,
        mut take: impl FnMut(I, T) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let (mut items, request) = (items.into_iter(), &request);
        if self.requests == 1 {
            for item in items {
                let result = request(&item);
                if take(item, result)?.is_break() {
                    break;
                }
            }
            return Ok(());
        }
        thread::scope(|scope| {
            let (mut running, mut limit) = (VecDeque::new(), 4);
            loop {
                for item in items.by_ref().take(limit - running.len().min(limit)) {
                    let thread = Builder::new().name("archive".to_owned());
                    running.push_back(thread.spawn_scoped(scope, move || (request(&item), item)));
                }
                let Some(first) = running.pop_front() else { return Ok(()) };
                let first = first.expect("the system has a thread for a request");
                let (result, item) = first.join().unwrap_or_else(|panic| resume_unwind(panic));
                limit = (limit + 1).min(AHEAD_BYTES / bytes(&result).max(1)).clamp(1, self.requests);
                if take(item, result)?.is_break() {
                    return Ok(());
                }
            }
        })
    }
}
