//! Tries to open the image in the given directory, and fails if it cannot. A server runs this check
//! in a separate process before it opens the image itself.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::args_os()
        .nth(1)
        .ok_or("the directory of an image is missing")?;
    Ok(tenure_storage::probe_image(Path::new(&directory))?)
}
