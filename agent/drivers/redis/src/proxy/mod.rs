//! What the durable proxy needs to know about Redis.

pub(crate) mod barrier;
mod cursors;
mod request;
mod scripts;
mod session;
mod stateless;
#[cfg(test)]
mod tests;
