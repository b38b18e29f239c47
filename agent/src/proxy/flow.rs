//! Copies the bytes of one direction of a connection.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use super::listener::Socket;

const BUFFER_BYTES: usize = 128 * 1024;

thread_local! {
    /// All connections of a thread share one buffer. It stays in the processor's cache, and an idle connection
    /// needs none.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
}

/// Ends when a chunk may go on. After an error the chunk must never arrive.
pub(super) type Release<'a> = Pin<Box<dyn Future<Output = io::Result<()>> + Send + 'a>>;

/// One direction of a connection. It holds at most one chunk.
#[derive(Default)]
pub(super) struct Flow<'a> {
    /// The bytes that the receiver has not taken yet. The flow reads no more until they are gone.
    unsent: Vec<u8>,
    buffered: Option<Release<'a>>,
    has_ended: bool,
}

impl<'a> Flow<'a> {
    /// Copies until the sender closes, and forwards the EOF. `blocker` sees each chunk, and may hold it back.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        mut from: &mut dyn Socket,
        mut to: &mut dyn Socket,
        blocker: impl Fn(&[u8]) -> Option<Release<'a>>,
    ) -> Poll<io::Result<()>> {
        while !self.has_ended {
            if let Some(buffered) = &mut self.buffered {
                ready!(buffered.as_mut().poll(context))?;
                self.buffered = None;
            }
            while !self.unsent.is_empty() {
                let sent = ready!(Pin::new(&mut to).poll_write(context, &self.unsent))?;
                self.unsent = self.unsent.split_off(sent);
            }
            ready!(BUFFER.with_borrow_mut(|buffer| -> Poll<io::Result<()>> {
                let mut buffer = ReadBuf::new(buffer);
                ready!(Pin::new(&mut from).poll_read(context, &mut buffer))?;
                let mut bytes = buffer.filled();
                if bytes.is_empty() {
                    ready!(Pin::new(&mut to).poll_shutdown(context))?;
                    self.has_ended = true;
                } else if let Some(buffered) = blocker(bytes) {
                    self.buffered = Some(buffered);
                } else if let Poll::Ready(sent) = Pin::new(&mut to).poll_write(context, bytes)? {
                    bytes = &bytes[sent..];
                }
                self.unsent.extend_from_slice(bytes);
                Poll::Ready(Ok(()))
            }))?;
        }
        Poll::Ready(Ok(()))
    }
}
