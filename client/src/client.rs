//! The etcd client: calls with failover, retries and a time limit.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb::MemberListRequest;
use tokio::time::Instant;

use crate::channel::Channel;
use crate::dial::Dialer;
use crate::endpoint::Endpoint;
use crate::error::{Code, Error};
use crate::grpc::{Call, Connection, Frame, Method, Repeat, Stream};
use crate::identity::{Headers, Identity};
use crate::keeper::Keeper;
use crate::options::Options;
use crate::random::random;

/// Minimum and maximum delay between two attempts. The second attempt follows at once, usually on another server.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(800);
/// Time without a response after which the client pings the server.
const OVERDUE: Duration = Duration::from_secs(1);

/// Client of one etcd cluster. Clones share its connection.
///
/// Dropping the future of a call cancels the call.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    request_timeout: Duration,
    /// The time limit does not apply to the answer of a server that is alive.
    awaits_answers: bool,
}

pub(crate) struct Shared {
    pub(crate) channel: Arc<Channel>,
    identity: Arc<Identity>,
    options: Arc<Options>,
    pub(crate) keeper: Keeper,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("endpoints", &self.endpoints()).finish_non_exhaustive()
    }
}

/// Options for sending a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Manner {
    pub(crate) repeat: Repeat,
    /// The server must know a leader. Otherwise the client tries another server.
    pub(crate) needs_leader: bool,
}

impl Client {
    /// Creates a client with default settings. It connects on the first call.
    ///
    /// # Errors
    /// [`Error::Invalid`]: an endpoint cannot be parsed.
    pub fn new<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> Result<Client, Error> {
        Client::with_options(Options::new(endpoints)?)
    }

    /// Creates a client with the given settings. It connects on the first call.
    ///
    /// # Errors
    /// [`Error::Invalid`]: a certificate or token cannot be used.
    pub fn with_options(options: Options) -> Result<Client, Error> {
        let identity = Identity::new(options.user.clone(), options.token.as_deref())?;
        Client::build(options, Arc::new(identity))
    }

    fn build(options: Options, identity: Arc<Identity>) -> Result<Client, Error> {
        let request_timeout = options.request_timeout;
        let channel = Channel::new(Dialer::new(&options)?, options.endpoints.clone());
        let (channel, options) = (Arc::new(channel), Arc::new(options));
        let shared = Shared { channel, identity, options, keeper: Keeper::default() };
        Ok(Client { shared: Arc::new(shared), request_timeout, awaits_answers: false })
    }

    /// Returns a client that uses the same connection with a token that was issued elsewhere. A proxy needs one for
    /// each of its callers.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the token cannot be used.
    pub fn with_token(&self, token: &str) -> Result<Client, Error> {
        let Shared { channel, options, .. } = &*self.shared;
        let shared = Shared {
            channel: channel.clone(),
            identity: Arc::new(Identity::new(None, Some(token))?),
            options: options.clone(),
            keeper: Keeper::default(),
        };
        Ok(Client { shared: Arc::new(shared), ..self.clone() })
    }

    /// Returns the same client with another time limit for calls.
    #[must_use]
    pub fn with_timeout(&self, limit: Duration) -> Client {
        Client { request_timeout: limit, ..self.clone() }
    }

    /// Returns the same client, but its time limit only ends retries. A call that a server has received waits for the
    /// answer as long as this server is alive.
    #[must_use]
    pub fn awaiting_answers(&self) -> Client {
        Client { awaits_answers: true, ..self.clone() }
    }

    /// Switches to another server for the next calls.
    pub(crate) async fn change_server(&self) {
        if let Ok(connection) = self.shared.channel.connection().await {
            self.shared.channel.leave(&connection);
        }
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    /// Returns a client of one server with the same settings and user, for calls that concern one member.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the endpoint cannot be parsed.
    pub fn at(&self, endpoint: &str) -> Result<Client, Error> {
        let mut options = Options::clone(&self.shared.options);
        options.endpoints = vec![endpoint.parse()?];
        let client = Client::build(options, self.shared.identity.clone())?;
        Ok(Client { shared: client.shared, ..self.clone() })
    }

    /// Returns the current endpoints.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.shared.channel.endpoints().iter().map(ToString::to_string).collect()
    }

    /// Replaces the endpoints by the client URLs that the members advertise.
    ///
    /// # Errors
    /// Those of [`call`](Self::call). The endpoints then stay unchanged.
    pub async fn sync_endpoints(&self) -> Result<(), Error> {
        let members = self.call(&MemberListRequest { linearizable: true }).await?.members;
        let voters = members.iter().filter(|member| !member.is_learner);
        let endpoints: Vec<Endpoint> = voters
            .flat_map(|member| &member.client_ur_ls)
            .map(|url| url.parse())
            .collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::Invalid("no member advertises an endpoint".to_owned()));
        }
        self.shared.channel.set_endpoints(endpoints);
        Ok(())
    }

    /// Connects and authenticates now instead of on the first call. A cluster without authentication accepts
    /// every user.
    ///
    /// # Errors
    /// Those of [`call`](Self::call).
    pub async fn sign_in(&self) -> Result<(), Error> {
        let mut attempts = Attempts::new(self.request_timeout);
        loop {
            match tokio::time::timeout_at(attempts.deadline, self.prepare()).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) if self.shared.channel.may_help_after(&error) => attempts.pause(error).await?,
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(attempts.timed_out()),
            }
        }
    }

    /// Sends any request of the etcd API and waits for the response.
    ///
    /// Reads are retried on other servers until the time limit. Writes are retried only if no server can have
    /// executed them.
    ///
    /// # Errors
    /// Any [`Error`]. [`Error::may_have_happened`] tells whether a write may have been applied.
    pub async fn call<C: Call + Sync>(&self, request: &C) -> Result<C::Answer, Error> {
        self.call_as(request, Manner { repeat: C::METHOD.repeat(), needs_leader: false }).await
    }

    pub(crate) async fn call_as<C: Call + Sync>(
        &self,
        request: &C,
        manner: Manner,
    ) -> Result<C::Answer, Error> {
        let (stream, answer) = self.exchange(C::METHOD, &Frame::of(request)?, manner).await?;
        stream.decoded(answer)
    }

    /// Sends an encoded request and returns the encoded response. Otherwise the same as [`call`](Self::call). With
    /// `needs_leader`, only a server that knows a leader executes the request.
    ///
    /// # Errors
    /// Those of `call`.
    pub async fn forward(&self, method: Method, request: &[u8], needs_leader: bool) -> Result<Bytes, Error> {
        let manner = Manner { repeat: method.repeat(), needs_leader };
        Ok(self.exchange(method, &Frame::of_encoded(request)?, manner).await?.1)
    }

    async fn exchange(
        &self,
        method: Method,
        request: &Frame,
        manner: Manner,
    ) -> Result<(Stream, Bytes), Error> {
        let (size, limit) = (request.message_len(), self.shared.options.request_bytes_max);
        if size > limit {
            let message = format!("trying to send message larger than max ({size} vs. {limit})");
            return Err(Error::Refused { code: Code::ResourceExhausted, message });
        }
        let mut attempts = Attempts::new(self.request_timeout);
        loop {
            let attempt = self.attempt(method, request, manner);
            let ended = match self.awaits_answers {
                true => Ok(attempt.await),
                false => tokio::time::timeout_at(attempts.deadline, attempt).await,
            };
            match ended {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err((error, true))) => attempts.pause(error).await?,
                Ok(Err((error, false))) => return Err(error),
                Err(_) => return Err(attempts.timed_out()),
            }
        }
    }

    /// Makes one attempt. The flag next to an error tells whether the call may be retried.
    async fn attempt(
        &self,
        method: Method,
        request: &Frame,
        manner: Manner,
    ) -> Result<(Stream, Bytes), (Error, bool)> {
        let (connection, headers) = self.prepare().await.map_err(|error| {
            let repeat = self.shared.channel.may_help_after(&error);
            (error, repeat)
        })?;
        let map = if manner.needs_leader { &headers.with_leader } else { &headers.plain };
        let mut answer = std::pin::pin!(connection.exchange(method, request.clone(), map));
        let answer = tokio::select! {
            answer = &mut answer => answer,
            () = tokio::time::sleep(OVERDUE) => {
                connection.check();
                answer.await
            }
        };
        match answer {
            Ok(answer) => Ok(answer),
            Err(error) => {
                let is_unsent = matches!(error, Error::Unreachable { .. }) || error.has_done_nothing();
                let may_repeat = is_unsent || manner.repeat == Repeat::Always;
                match self.recover(error, &connection, &headers).await {
                    Ok(error) => Err((error, may_repeat)),
                    Err(error) => Err((error, false)),
                }
            }
        }
    }

    async fn prepare(&self) -> Result<(Connection, Arc<Headers>), Error> {
        let headers = self.shared.identity.headers(&self.shared.channel).await?;
        Ok((self.shared.channel.connection().await?, headers))
    }

    /// Switches to another server or fetches a new token, if that can help after `error`. Returns `Ok` if a retry
    /// may succeed. Both results contain the error to report if there is no retry.
    async fn recover(
        &self,
        error: Error,
        connection: &Connection,
        headers: &Arc<Headers>,
    ) -> Result<Error, Error> {
        let Shared { channel, identity, .. } = &*self.shared;
        // A client with a certificate has no token that could be out of date.
        if error.is_from_changed_permissions() && !headers.have_token() {
            return Ok(error);
        }
        if error.wants_token() {
            return match identity.renew(headers, channel).await {
                Ok(true) => Ok(error),
                Ok(false) => Err(error),
                // The server has rejected the call, so only the sign-in is unfinished.
                Err(cause) if channel.may_help_after(&cause) => {
                    Ok(Error::Unreachable { reason: format!("the client cannot sign in: {cause}") })
                }
                Err(cause) => Err(cause),
            };
        }
        if channel.leave_after(&error, connection) { Ok(error) } else { Err(error) }
    }

    /// Returns the auth token for a request outside of the gRPC API, if the client has one. Authenticates first if it has a
    /// user.
    ///
    /// # Errors
    /// Those of [`call`](Self::call). The request is not retried.
    pub async fn token(&self) -> Result<Option<String>, Error> {
        Ok(self.shared.identity.headers(&self.shared.channel).await?.token())
    }

    /// Reads an HTTP page that a server offers in addition to the API, such as `/metrics`. Returns `None`
    /// without TLS, because servers then expect HTTP/1.1 for pages.
    ///
    /// # Errors
    /// Those of [`call`](Self::call). The request is not retried.
    pub async fn page(&self, path: &str) -> Result<Option<http::Response<Bytes>>, Error> {
        let read = async {
            let connection = self.shared.channel.connection().await?;
            if connection.is_secure() { connection.page(path).await.map(Some) } else { Ok(None) }
        };
        let limit = self.request_timeout;
        let timed_out = |_| Error::TimedOut { limit, cause: None };
        tokio::time::timeout(limit, read).await.map_err(timed_out)?
    }

    /// Sends a request with a streamed response, such as `SnapshotRequest`, and waits until the server begins to
    /// answer. The caller reads the messages from the [`Stream`]. Nothing is retried after this method has returned.
    ///
    /// # Errors
    /// Those of [`call`](Self::call).
    pub async fn stream(&self, method: Method, request: &impl Message) -> Result<Stream, Error> {
        self.stream_of(method, Frame::of(request)?, false).await
    }

    /// Sends an encoded request with a streamed response. Otherwise the same as [`stream`](Self::stream).
    ///
    /// # Errors
    /// Those of `call`.
    pub async fn forward_stream(
        &self,
        method: Method,
        request: &[u8],
        needs_leader: bool,
    ) -> Result<Stream, Error> {
        self.stream_of(method, Frame::of_encoded(request)?, needs_leader).await
    }

    async fn stream_of(&self, method: Method, request: Frame, needs_leader: bool) -> Result<Stream, Error> {
        let mut attempts = Attempts::new(self.request_timeout);
        loop {
            match tokio::time::timeout_at(attempts.deadline, self.open(method, needs_leader)).await {
                Ok(Ok(mut open)) => {
                    open.stream.send_frame(request.clone(), true)?;
                    match open.stream.begun().await {
                        Ok(()) => return Ok(open.stream),
                        Err(error) => attempts.pause(self.recover_stream(error, &open).await?).await?,
                    }
                }
                Ok(Err(error)) if self.shared.channel.may_help_after(&error) => attempts.pause(error).await?,
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(attempts.timed_out()),
            }
        }
    }

    /// Opens a call with streams in both directions, in one attempt. The server must know a leader. Nothing is repeated
    /// after an error of the stream.
    ///
    /// # Errors
    /// Those of [`call`](Self::call).
    pub async fn open_stream(&self, method: Method) -> Result<Stream, Error> {
        Ok(self.open(method, true).await?.stream)
    }

    /// Uses another server for the next calls, because that of `stream` has refused it. Does nothing if the client has left
    /// that server already.
    pub fn leave_server_of(&self, stream: &Stream) {
        self.shared.channel.leave_server_of(stream);
    }

    /// Opens a stream in one attempt.
    pub(crate) async fn open(&self, method: Method, needs_leader: bool) -> Result<Open, Error> {
        let (connection, headers) = self.prepare().await?;
        let map = if needs_leader { &headers.with_leader } else { &headers.plain };
        match connection.open(method, map).await {
            Ok(stream) => Ok(Open { stream, connection, headers }),
            Err(error) => {
                self.shared.channel.leave(&connection);
                Err(error)
            }
        }
    }

    /// Waits until the server keeps refusing watches, and then uses another one for the next calls.
    pub(crate) async fn watch_refusal(&self, connection: &Connection) -> Error {
        let error = match Headers::new(None, false) {
            Ok(headers) => connection.watch_refusal(&headers.with_leader).await,
            Err(error) => error,
        };
        self.shared.channel.leave_after(&error, connection);
        error
    }

    /// Switches to another server or fetches a new token after a stream has failed. Returns an error if neither
    /// can help.
    pub(crate) async fn recover_stream(&self, error: Error, open: &Open) -> Result<Error, Error> {
        self.recover(error, &open.connection, &open.headers).await
    }
}

/// An open stream with the connection and headers that it uses.
#[derive(Debug)]
pub(crate) struct Open {
    pub(crate) stream: Stream,
    pub(crate) connection: Connection,
    headers: Arc<Headers>,
}

impl Open {
    /// Pings the server now. The stream ends if no answer arrives in time.
    pub(crate) fn check(&self) {
        self.connection.check();
    }

    /// Tells whether the server answers progress requests only after all earlier events. Servers of unknown
    /// version do not count.
    pub(crate) async fn has_ordered_progress(&self) -> bool {
        if self.connection.version().is_none() {
            let (connection, headers) = (self.connection.clone(), self.headers.clone());
            // The request outlives this future, which a caller may drop again and again before one round trip has ended.
            let asking = async move { connection.ask_version(&headers.plain).await };
            drop(tokio::spawn(tokio::time::timeout(OVERDUE, asking)).await);
        }
        self.connection.version().is_some_and(has_ordered_progress)
    }
}

/// Tells whether this version has ordered progress reports. etcd has them since 3.4.25 and 3.5.8.
fn has_ordered_progress(version: &str) -> bool {
    let mut numbers = version.split(['.', '-', '+']).map_while(|number| number.parse::<u32>().ok());
    match [(); 3].map(|()| numbers.next()) {
        [Some(3), Some(4), Some(patch)] => patch >= 25,
        [Some(3), Some(5), Some(patch)] => patch >= 8,
        [Some(major), Some(minor), _] => (major, minor) >= (3, 6),
        _ => false,
    }
}

/// Retry state of one call.
struct Attempts {
    limit: Duration,
    deadline: Instant,
    pause: Duration,
    last: Option<Error>,
}

impl Attempts {
    fn new(limit: Duration) -> Attempts {
        // The clock cannot represent every duration, so the limit is at most one year.
        let far = Duration::from_secs(60 * 60 * 24 * 365);
        Attempts { limit, deadline: Instant::now() + limit.min(far), pause: Duration::ZERO, last: None }
    }

    /// Waits before the next attempt. Returns `error` if no time is left.
    async fn pause(&mut self, error: Error) -> Result<(), Error> {
        let pause = jittered(self.pause);
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        if Instant::now() + pause >= self.deadline {
            return Err(error);
        }
        tokio::time::sleep(pause).await;
        self.last = Some(error);
        Ok(())
    }

    fn timed_out(&mut self) -> Error {
        Error::TimedOut { limit: self.limit, cause: self.last.take().map(Box::new) }
    }
}

/// Returns a random duration between 75 % and 125 % of `pause`, so that many clients do not retry at the same
/// time.
pub(crate) fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(0.75 + (random() % 1000) as f64 / 2000.0)
}
