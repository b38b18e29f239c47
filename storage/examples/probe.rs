//! Tries to open the image in the given folder, and fails if it cannot. A server runs this check
//! in a separate process before it opens the image itself.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = std::env::args_os()
        .nth(1)
        .ok_or("the folder of an image is missing")?;
    Ok(tenure_storage::probe_image(Path::new(&folder))?)
}
