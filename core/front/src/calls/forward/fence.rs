//! Resets a former tunnel if a client has given up a write in it. TCP could otherwise deliver that write after its
//! repetition and after later ones, which take another way. Other tunnels finish their calls.

use std::sync::Arc;

use stanchion_sync::Mutex;
use tokio_util::sync::CancellationToken;

/// The fence of one tunnel. As the executor of its tasks, it can close the socket, which discards unsent data.
#[derive(Clone, Debug, Default)]
pub(super) struct Fence(Arc<Mutex<State>>, CancellationToken);

#[derive(Debug, Default)]
struct State {
    is_retired: bool,
    /// Number of requests that were given up, and of those among them that the response to a later one has followed.
    abandoned: u64,
    delivered: u64,
}

/// A request without its response.
struct Unanswered<'a>(Option<&'a Fence>);

impl Fence {
    /// Notes that new calls take another way.
    pub(super) fn retire(&self) {
        self.change(|state| state.is_retired = true);
    }

    /// Sends a request that `may_write`.
    pub(super) async fn guard<T, E>(
        &self,
        may_write: bool,
        response: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let (earlier, mut unanswered) = (self.0.lock().abandoned, Unanswered(may_write.then_some(self)));
        let response = response.await?;
        unanswered.0 = None;
        self.change(|state| state.delivered = state.delivered.max(earlier));
        Ok(response)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.0.lock();
        change(state);
        if state.is_retired && state.abandoned > state.delivered {
            self.1.cancel();
        }
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.0.inspect(|fence| fence.change(|state| state.abandoned += 1));
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Fence {
    fn execute(&self, task: F) {
        tokio::spawn(self.1.clone().run_until_cancelled_owned(task));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_a_retired_tunnel_with_an_undelivered_write_is_reset() {
        // A client gives up a `w`rite or a `r`ead, or gets an `a`nswer. `x` retires the tunnel.
        for (steps, is_reset) in [
            ("wx", true),
            ("xw", true),
            ("awx", true),
            ("w", false),
            ("ax", false),
            ("wax", false),
            ("rxr", false),
        ] {
            let fence = Fence::default();
            for step in steps.chars() {
                match step {
                    'x' => fence.retire(),
                    'a' => _ = fence.guard(true, ready(Ok::<_, ()>(()))).now_or_never(),
                    _ => _ = fence.guard(step == 'w', pending::<Result<(), ()>>()).now_or_never(),
                }
            }
            assert_eq!(fence.1.is_cancelled(), is_reset, "{steps}");
        }
    }
}
