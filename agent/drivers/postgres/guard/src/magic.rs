//! The block by which a server checks that a library was built for it. A mismatch would refuse
//! every login, so it is filled in from the server that asks. The library for the workers has this
//! file too.

use std::ffi::c_int;
use std::mem::offset_of;
use std::sync::OnceLock;

use crate::settings;

/// `Pg_magic_struct`, in `fmgr.h`.
#[repr(C)]
struct Magic {
    length: c_int,
    version: c_int,
    function_arguments_max: c_int,
    index_keys_max: c_int,
    name_bytes: c_int,
    passes_float8_by_value: c_int,
    product: [u8; 32],
    /// The pointers to the library's name and version, which exist from version 18 on. Both are
    /// null.
    description: [usize; 2],
}

impl Magic {
    fn of_server() -> Self {
        const PRODUCT: &[u8] = b"PostgreSQL";
        let mut product = [0; 32];
        product[..PRODUCT.len()].copy_from_slice(PRODUCT);
        let major = settings::major_version();
        let length = match major {
            ..15 => offset_of!(Self, product),
            15..18 => offset_of!(Self, description),
            18.. => size_of::<Self>(),
        };
        Self {
            length: c_int::try_from(length).unwrap_or(0),
            version: major * 100,
            function_arguments_max: settings::number(c"max_function_args"),
            index_keys_max: settings::number(c"max_index_keys"),
            name_bytes: settings::number(c"max_identifier_length") + 1,
            passes_float8_by_value: c_int::from(size_of::<usize>() == 8),
            product,
            description: [0; 2],
        }
    }
}

#[unsafe(no_mangle)]
extern "C" fn Pg_magic_func() -> *const Magic {
    static MAGIC: OnceLock<Magic> = OnceLock::new();
    MAGIC.get_or_init(Magic::of_server)
}
