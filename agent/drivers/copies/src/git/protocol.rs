//! The terms of Git's transports (gitprotocol-pack(5), gitprotocol-http(5)). Only `git` itself
//! reads what a client sends.

use flate2::bufread::GzDecoder;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Take};

/// The version of git's wire protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProtocolVersion {
    /// The original protocol.
    V0,
    /// Version 2, see gitprotocol-v2(5).
    V2,
}

impl ProtocolVersion {
    /// The version that a client asks for in the variable `GIT_PROTOCOL`, or in the header
    /// `Git-Protocol`.
    #[must_use]
    pub fn requested_by(parameters: &str) -> Self {
        if parameters
            .split(':')
            .any(|parameter| parameter == Self::V2.parameter())
        {
            Self::V2
        } else {
            Self::V0
        }
    }

    pub(crate) fn parameter(self) -> &'static str {
        match self {
            Self::V0 => "version=0",
            Self::V2 => "version=2",
        }
    }
}

/// The program that a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GitService {
    UploadPack,
    ReceivePack,
}

impl GitService {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        [Self::UploadPack, Self::ReceivePack]
            .into_iter()
            .find(|service| service.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::UploadPack => "git-upload-pack",
            Self::ReceivePack => "git-receive-pack",
        }
    }
}

/// Which part of its conversation with a client one call of `git` has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Exchange {
    /// The first request over HTTP.
    Advertise,
    /// A later request over HTTP.
    Request(Encoding),
    /// A whole conversation over SSH.
    Session,
}

/// The `Content-Encoding` of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Encoding {
    Identity,
    Gzip,
}

impl Exchange {
    pub(super) fn options(self) -> &'static [&'static str] {
        match self {
            Self::Advertise => &["--stateless-rpc", "--advertise-refs"],
            Self::Request(_) => &["--stateless-rpc"],
            Self::Session => &[],
        }
    }

    /// What the client has sent, as `git` must get it.
    pub(super) fn decode(self, input: impl BufRead + Send + 'static) -> Box<dyn BufRead + Send> {
        match self {
            Self::Request(Encoding::Gzip) => Box::new(BufReader::new(Unzipped {
                decoder: GzDecoder::new(input.take(u64::MAX)),
                produced: 0,
            })),
            Self::Advertise | Self::Request(Encoding::Identity) | Self::Session => Box::new(input),
        }
    }
}

/// Unzips a request, unless a few bytes would fill the memory. Only its list of refs can shrink
/// much, and not its pack.
struct Unzipped<R> {
    /// The `Take` counts the bytes that have arrived.
    decoder: GzDecoder<Take<R>>,
    produced: u64,
}

impl<R: BufRead> Read for Unzipped<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.decoder.read(into)?;
        self.produced += count as u64;
        let consumed = u64::MAX - self.decoder.get_ref().limit();
        if self.produced > (32 << 20) + 4 * consumed {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(count)
    }
}
