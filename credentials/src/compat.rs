//! The methods of earlier releases, kept so that programs written against those releases still
//! compile.

use crate::secret::{Key, Secret};

// These methods return references, so they use the keys with which the secret was created, and
// ignore reloads.
impl Secret {
    #[doc(hidden)]
    #[deprecated(note = "use `proving_key`, which follows reloads")]
    pub fn key(&self, refused: bool) -> &Key {
        self.initial_keys().proving(refused)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `verify`, which follows reloads")]
    pub fn proven(&self, proof: &[u8], caller_hello: &[u8], called_hello: &[u8]) -> Option<&Key> {
        self.initial_keys()
            .verify(proof, caller_hello, called_hello)
    }
}
