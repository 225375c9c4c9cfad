//! The encoder.

use minicbor::Encoder;

use crate::Record;

/// An encoder that collects the bytes of a value.
#[derive(Debug)]
pub struct Writer {
    cbor: Encoder<Buffer>,
    memory: usize,
    level: u16,
}

/// The encoded bytes. Most writes have one byte, and minicbor's writer for vectors can't be inlined.
#[derive(Debug)]
struct Buffer(Vec<u8>);

impl minicbor::encode::Write for Buffer {
    type Error = std::convert::Infallible;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

impl Default for Writer {
    fn default() -> Self {
        Self { cbor: Encoder::new(Buffer(Vec::with_capacity(128))), memory: 0, level: 0 }
    }
}

/// The fields of a struct or variant that is being encoded. It counts them.
#[derive(Debug)]
pub struct FieldsWriter {
    /// The position of the count.
    at: usize,
    count: u8,
}

/// The head of a map with fewer than 24 entries; the count is added to it.
const MAP: u8 = 0xa0;
/// The head of a map with the count in the next byte.
const WIDE_MAP: u8 = 0xb8;
const MAX_NARROW: usize = 23;

macro_rules! plain {
    ($($(#[$doc:meta])* $name:ident($type:ty);)*) => {$(
        $(#[$doc])*
        #[inline]
        pub fn $name(&mut self, value: $type) {
            self.cbor.$name(value).expect("writing to memory can't fail");
        }
    )*};
}

impl Writer {
    plain! {
        /// Encodes an unsigned number.
        u64(u64);
        /// Encodes a signed number.
        i64(i64);
        /// Encodes a boolean.
        bool(bool);
    }

    /// Encodes null.
    #[inline]
    pub fn null(&mut self) {
        self.cbor.null().expect("writing to memory can't fail");
    }

    /// Encodes text.
    #[inline]
    pub fn text(&mut self, text: &str) {
        self.claim(text.len());
        self.cbor.str(text).expect("writing to memory can't fail");
    }

    /// Encodes bytes.
    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.claim(bytes.len());
        self.cbor.bytes(bytes).expect("writing to memory can't fail");
    }

    /// Begins a list of `length` values of type `T`.
    #[inline]
    pub fn list<T>(&mut self, length: usize) {
        self.claim(length.saturating_mul(size_of::<T>()));
        self.cbor.array(length as u64).expect("writing to memory can't fail");
    }

    /// Begins a map with `length` entries. Each key must precede its value.
    #[inline]
    pub fn map<K, V>(&mut self, length: usize) {
        self.claim(length.saturating_mul(size_of::<(K, V)>()));
        self.cbor.map(length as u64).expect("writing to memory can't fail");
    }

    /// Begins a struct with at most `most` fields.
    #[inline]
    pub fn fields(&mut self, most: usize) -> FieldsWriter {
        assert!(most <= usize::from(u8::MAX), "a struct has at most 255 fields");
        let at = self.cbor.writer().0.len();
        self.cbor.writer_mut().0.push(MAP);
        FieldsWriter { at, count: 0 }
    }

    /// Encodes a variant without content.
    #[inline]
    pub fn variant(&mut self, number: u32) {
        self.u64(number.into());
    }

    /// Begins a variant. Its content must follow.
    #[inline]
    pub fn variant_with(&mut self, number: u32) {
        self.cbor.writer_mut().0.push(MAP | 1);
        self.u64(number.into());
    }

    /// Returns the number of encoded bytes.
    #[inline]
    pub(crate) fn mark(&self) -> usize {
        self.cbor.writer().0.len()
    }

    /// Counts the memory that a reader will allocate.
    #[inline]
    fn claim(&mut self, bytes: usize) {
        self.memory = self.memory.saturating_add(bytes);
    }

    /// Notes that the following value requires a feature level.
    pub fn needs(&mut self, level: u16) {
        self.level = self.level.max(level);
    }

    /// Returns the lowest feature level at which readers support everything that was encoded.
    pub fn level(&self) -> u16 {
        self.level
    }

    /// Returns the bytes, and the amount of memory that a reader will allocate.
    #[inline]
    pub fn finish(self) -> (Vec<u8>, usize) {
        (self.cbor.into_writer().0, self.memory)
    }
}

impl FieldsWriter {
    /// Encodes a field, unless its value is blank.
    #[inline]
    pub fn put<T: Record>(&mut self, to: &mut Writer, key: i64, value: &T) {
        if !value.is_blank() {
            value.write(self.key(to, key));
        }
    }

    /// Begins a field. Its value must follow.
    #[inline]
    pub fn key<'w>(&mut self, to: &'w mut Writer, key: i64) -> &'w mut Writer {
        self.count += 1;
        to.i64(key);
        to
    }

    /// Removes the field that began at a mark.
    #[inline]
    pub(crate) fn undo(&mut self, to: &mut Writer, mark: usize) {
        self.count -= 1;
        to.cbor.writer_mut().0.truncate(mark);
    }

    /// Ends the struct.
    #[inline]
    pub fn end(self, to: &mut Writer) {
        let Buffer(bytes) = to.cbor.writer_mut();
        // The head depends on the written fields alone, so that a new field does not change the bytes of old values.
        if usize::from(self.count) > MAX_NARROW {
            bytes.splice(self.at..=self.at, [WIDE_MAP, self.count]);
        } else {
            bytes[self.at] |= self.count;
        }
    }
}
