//! The memory of a large request while it arrives.
//!
//! Its bytes count as a transfer. If half of that memory is in use, the rest of the request is read in its turn. Otherwise it
//! takes its turn when it is complete. A slow sender thus holds a turn only while memory is short, and a silent one loses it.

use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use stanchion_member::refusal::RpcError;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use crate::Front;
use crate::connection::connection_limits::stream_window;
use crate::flows::{LARGE, Permit, Requester, Resource};

/// Time without data after which a request gives its turn back. It exceeds the round trip of any link.
const SILENCE: Duration = Duration::from_secs(1);

/// A message that arrives. Sizes are in bytes.
pub(crate) struct Upload<'a> {
    front: &'a Front,
    requester: &'a Requester,
    turn: Option<Permit>,
}

/// Reason why the body of a request has not arrived.
#[derive(Debug)]
pub enum BodyError {
    /// It has at least this size in bytes, which exceeds the limit.
    TooLarge(usize),
    /// The connection has failed.
    Cut(Box<Status>),
    /// The client's waiting requests use up their memory.
    Refused(RpcError),
}

impl<'a> Upload<'a> {
    pub(crate) fn new(front: &'a Front, requester: &'a Requester) -> Upload<'a> {
        Upload { front, requester, turn: None }
    }

    /// Waits for the next `frame` of a message that has `received` bytes so far, and `size` if that is known.
    pub(crate) async fn next<T>(
        &mut self,
        received: usize,
        size: Option<usize>,
        frame: impl Future<Output = T>,
    ) -> Result<T, RpcError> {
        if received == 0 || size.unwrap_or(received) < LARGE {
            return Ok(frame.await);
        }
        // Boxed, so that the futures of small calls stay small.
        Box::pin(async move {
            let Upload { front, requester, turn } = self;
            let (transfers, size) =
                (&front.flows.transfers, size.unwrap_or(front.limits.max_message_bytes()));
            if turn.is_none() && transfers.is_half_used() {
                let buffered = size.min(received + stream_window(&front.limits) as usize).max(received);
                *turn =
                    Some(front.flows.take(Resource::Memory, requester, size.max(received), buffered).await?);
            }
            let (mut frame, _holding) = (pin!(frame), transfers.holding(&requester.origin, received));
            if let Some(turn) = turn {
                turn.resize(size.max(received));
                if let Ok(frame) = timeout(SILENCE, frame.as_mut()).await {
                    return Ok(frame);
                }
            }
            *turn = None;
            let _charge = transfers.charge(received);
            Ok(frame.await)
        })
        .await
    }

    /// Waits for the turn of a complete request of `size`. A small one needs none.
    pub(crate) async fn finish(self, size: usize) -> Result<Option<Box<Permit>>, RpcError> {
        let turn = match self.turn {
            _ if size < LARGE => return Ok(None),
            Some(mut turn) => {
                turn.resize(size);
                turn
            }
            None => {
                let _charge = self.front.flows.transfers.charge(size);
                self.front.flows.take(Resource::Memory, self.requester, size, 0).await?
            }
        };
        Ok(Some(Box::new(turn)))
    }

    /// Receives the body of a plain HTTP request, with its turn if it is large.
    pub(crate) async fn whole(
        mut self,
        mut body: Body,
        limit: usize,
    ) -> Result<(Bytes, Option<Box<Permit>>), BodyError> {
        let size = body.size_hint().exact().map(|size| size.min(limit as u64) as usize);
        let mut whole = BytesMut::new();
        while !body.is_end_stream()
            && let Some(frame) =
                self.next(whole.len(), size, body.frame()).await.map_err(BodyError::Refused)?
        {
            let frame = frame.map_err(|status| BodyError::Cut(Box::new(status)))?;
            whole.extend_from_slice(&frame.into_data().unwrap_or_default());
            if whole.len() > limit {
                return Err(BodyError::TooLarge(whole.len()));
            }
        }
        let turn = self.finish(whole.len()).await.map_err(BodyError::Refused)?;
        Ok((whole.freeze(), turn))
    }
}
