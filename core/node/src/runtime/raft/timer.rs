//! The timer for the ticks of raft.

use std::io;
use std::time::Instant;

/// A timer for one deadline at a time.
pub(crate) enum Timer {
    /// Wakes the thread once for each tick.
    #[cfg(target_os = "linux")]
    Kernel(kernel::Timer),
    /// Wakes the thread twice for each tick, because tokio first waits for a multiple of 64 ms.
    Portable,
}

impl Timer {
    /// Creates the timer. Panics outside a tokio runtime.
    ///
    /// # Errors
    /// The operating system provides no timer.
    pub(crate) fn new() -> io::Result<Timer> {
        #[cfg(target_os = "linux")]
        if !stanchion_system::is_portable() {
            return kernel::Timer::new().map(Timer::Kernel);
        }
        Ok(Timer::Portable)
    }

    /// Waits until `deadline`. May return early if an earlier deadline has passed without a waiting call.
    pub(crate) async fn wait_until(&mut self, deadline: Instant) -> io::Result<()> {
        match self {
            #[cfg(target_os = "linux")]
            Timer::Kernel(timer) => timer.wait_until(deadline).await?,
            Timer::Portable => tokio::time::sleep_until(deadline.into()).await,
        }
        Ok(())
    }
}

#[cfg(target_os = "linux")]
mod kernel {
    use std::io;
    use std::os::fd::OwnedFd;
    use std::time::{Duration, Instant};

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    pub(crate) struct Timer {
        timer: AsyncFd<OwnedFd>,
        deadline: Option<Instant>,
    }

    impl Timer {
        #[allow(
            deprecated,
            reason = "an OwnedFd keeps its number, which is what the newer, unsafe one asks for"
        )]
        pub(crate) fn new() -> io::Result<Timer> {
            let timer =
                timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
            Ok(Timer { timer: AsyncFd::with_interest(timer, Interest::READABLE)?, deadline: None })
        }

        pub(crate) async fn wait_until(&mut self, deadline: Instant) -> io::Result<()> {
            if self.deadline != Some(deadline) {
                // Zero would stop the timer.
                let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
                let once = Itimerspec {
                    it_interval: Timespec::default(),
                    it_value: left.try_into().map_err(io::Error::other)?,
                };
                timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
                self.deadline = Some(deadline);
            }
            self.timer.readable().await?.clear_ready();
            self.deadline = None;
            Ok(())
        }
    }
}
