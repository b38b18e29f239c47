//! Streams of bytes between tasks, and between tasks and threads. A stream that is cut ends with an
//! error, so that nobody takes a part for the whole.

use crate::{Error, ErrorKind, blocking};
use axum::body::{Body, BodyDataStream, HttpBody as _};
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::{
    io::{self, BufRead, Read, Write},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{runtime::Handle, sync::mpsc, time::timeout};

/// The size of a read from a disk or a pipe.
pub(crate) const CHUNK: usize = 512 << 10;
/// How long a stream may stand still. `git` is silent for minutes while it packs a large
/// repository.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(600);
/// How long the rest of a refused request is read. A connection that closes at once loses the
/// refusal.
const DRAIN_FOR: Duration = Duration::from_secs(2);

/// The sending end of a body. Without [`Pipe::finish`], the body ends with an error.
pub(crate) struct Pipe(mpsc::Sender<Option<Bytes>>);

pub(crate) fn pipe() -> (Pipe, Body) {
    let (sender, receiver) = mpsc::channel::<Option<Bytes>>(4);
    let chunks = stream::try_unfold(receiver, |mut receiver| async {
        match receiver.recv().await {
            Some(chunk) => Ok(chunk.map(|chunk| (chunk, receiver))),
            None => Err(io::Error::other(
                "the sender stopped before the end of the data",
            )),
        }
    });
    (Pipe(sender), Body::from_stream(chunks))
}

impl Pipe {
    /// False if the receiver has gone, or takes nothing for this long.
    pub(crate) async fn send(&self, chunk: Bytes, within: Duration) -> bool {
        self.send_or_finish(Some(chunk), within).await
    }

    /// As [`Self::send`]. None is the end of the body.
    pub(crate) async fn send_or_finish(&self, chunk: Option<Bytes>, within: Duration) -> bool {
        self.0.send_timeout(chunk, within).await.is_ok()
    }

    /// Sends a whole body. If the receiver goes away, the rest is read all the same, because a Git
    /// client reads the reason only after it has sent everything.
    pub(crate) async fn pass_on(self, body: Body, silence_max: Duration) {
        let mut body = body.into_data_stream();
        loop {
            match next(&mut body, silence_max).await {
                Ok(Some(chunk)) => {
                    if !self.send(chunk, IDLE_MAX).await && !self.0.is_closed() {
                        return;
                    }
                }
                Ok(None) => return self.finish(IDLE_MAX).await,
                Err(_) => return,
            }
        }
    }

    pub(crate) async fn finish(self, within: Duration) {
        // The receiver then gets an error, and reports it.
        let _stalled = self.0.send_timeout(None, within).await;
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.send(Bytes::copy_from_slice(bytes), IDLE_MAX);
        if Handle::current().block_on(sent) {
            Ok(bytes.len())
        } else {
            Err(io::ErrorKind::BrokenPipe.into())
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The body that a thread writes.
pub(crate) fn produce(work: impl FnOnce(&mut Pipe) -> Result<(), Error> + Send + 'static) -> Body {
    let (mut pipe, body) = pipe();
    tokio::task::spawn_blocking(move || match work(&mut pipe) {
        Ok(()) => Handle::current().block_on(pipe.finish(IDLE_MAX)),
        Err(why) => tracing::info!(%why, "a transfer ended before all data were sent"),
    });
    body
}

/// The body of the chunks that `next` returns, up to an empty one. A slow receiver holds no thread.
pub(crate) fn chunks(next: impl FnMut() -> Result<Vec<u8>, Error> + Send + 'static) -> Body {
    Body::from_stream(stream::try_unfold(next, |mut next| async {
        let (chunk, next) = blocking(move || Ok((next()?, next))).await?;
        Ok::<_, Error>((!chunk.is_empty()).then(|| (Bytes::from(chunk), next)))
    }))
}

/// The body of all that a file or a pipe has.
pub(crate) fn read_from(mut input: impl Read + Send + 'static) -> Body {
    chunks(move || {
        let mut chunk = Vec::with_capacity(CHUNK);
        input.by_ref().take(CHUNK as u64).read_to_end(&mut chunk)?;
        Ok(chunk)
    })
}

/// The next chunk of a body. None at its end.
pub(crate) async fn next(
    body: &mut BodyDataStream,
    within: Duration,
) -> Result<Option<Bytes>, Error> {
    let cut_short = |error: Error| error.reword(|why| format!("the transfer broke off ({why})"));
    match timeout(within, body.next()).await {
        Ok(chunk) => chunk
            .transpose()
            .map_err(|source| cut_short(ErrorKind::Unavailable.caused_by(source))),
        Err(_) => Err(cut_short(ErrorKind::Unavailable.error(format!(
            "no data arrived for {}",
            tenure_core::values::Millis::from(within)
        )))),
    }
}

/// The same body, but it fails if it stands still for this long.
pub(crate) fn with_idle_timeout(body: Body, within: Duration) -> Body {
    Body::from_stream(stream::try_unfold(
        body.into_data_stream(),
        move |mut body| async move {
            let chunk = next(&mut body, within).await?;
            Ok::<_, Error>(chunk.map(|chunk| (chunk, body)))
        },
    ))
}

/// A whole body of at most `limit` bytes.
pub(crate) async fn read_all(body: Body, limit: usize) -> Result<Vec<u8>, Error> {
    let mut body = body.into_data_stream();
    let mut all = Vec::new();
    while let Some(chunk) = next(&mut body, IDLE_MAX).await? {
        if all.len() + chunk.len() > limit {
            return Err(ErrorKind::Invalid.error(format!(
                "a request or response is larger than the limit of {}",
                tenure_core::values::grammar::size(limit as u64)
            )));
        }
        all.extend_from_slice(&chunk);
    }
    Ok(all)
}

/// Reads a body on a thread that may block.
pub(crate) struct Reader {
    body: BodyDataStream,
    rest: Bytes,
    runtime: Handle,
}

impl Reader {
    pub(crate) fn new(body: Body) -> Self {
        Self {
            body: body.into_data_stream(),
            rest: Bytes::new(),
            runtime: Handle::current(),
        }
    }

    /// What has not been read yet.
    pub(crate) fn into_body(mut self) -> Body {
        let first = stream::iter([Ok(std::mem::take(&mut self.rest))]);
        Body::from_stream(first.chain(self.take_body()))
    }

    fn take_body(&mut self) -> BodyDataStream {
        std::mem::replace(&mut self.body, Body::empty().into_data_stream())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        drain_in_background(&self.runtime.clone(), self.take_body());
    }
}

/// The same body, but if it is dropped before its end, the rest is read and discarded for a moment.
/// Otherwise an early refusal would reset the stream or close the connection, and a caller that is
/// still sending would never see it.
pub(crate) fn drain_on_drop(body: Body) -> Body {
    if body.is_end_stream() {
        return body;
    }
    let mut guard = DrainOnDrop {
        unread: Some(body.into_data_stream()),
        runtime: Handle::current(),
    };
    Body::from_stream(stream::poll_fn(move |context| guard.poll_chunk(context)))
}

struct DrainOnDrop {
    /// None once the body has ended.
    unread: Option<BodyDataStream>,
    runtime: Handle,
}

impl DrainOnDrop {
    fn poll_chunk(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, axum::Error>>> {
        let Some(body) = &mut self.unread else {
            return Poll::Ready(None);
        };
        let chunk = ready!(body.poll_next_unpin(context));
        if chunk.is_none() {
            self.unread = None;
        }
        Poll::Ready(chunk)
    }
}

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        if let Some(body) = self.unread.take() {
            drain_in_background(&self.runtime, body);
        }
    }
}

/// Discards the rest of a body for a moment.
fn drain_in_background(runtime: &Handle, mut body: BodyDataStream) {
    let discard = async move { while let Some(Ok(_)) = body.next().await {} };
    runtime.spawn(async move { timeout(DRAIN_FOR, discard).await });
}

impl BufRead for Reader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.rest.is_empty() {
            match self.runtime.block_on(next(&mut self.body, IDLE_MAX)) {
                Ok(Some(chunk)) => self.rest = chunk,
                Ok(None) => {
                    drop(self.take_body());
                    break;
                }
                Err(why) => return Err(io::Error::other(why)),
            }
        }
        Ok(&self.rest)
    }

    fn consume(&mut self, count: usize) {
        drop(self.rest.split_to(count));
    }
}

impl Read for Reader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(into)?;
        self.consume(count);
        Ok(count)
    }
}
