//! What the durable proxy needs to know about Redis.

pub(crate) mod barrier;
mod cursors;
mod request;
mod session;
#[cfg(test)]
mod tests;
