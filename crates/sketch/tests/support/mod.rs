//! Writes a sketch to a list of fields, and loads it from such a list.
#![allow(dead_code, reason = "each test program uses a part")]

use cairn_sketch::{Cells, Error, Field, Reader, Sketch, Source};

pub const ANY_ROOM: &dyn Fn(usize) -> bool = &|_| true;

#[derive(Clone, Debug, PartialEq)]
pub enum Stored {
    Integer(u64),
    Double(f64),
    Text(Vec<u8>),
}

pub fn fields_of(sketch: &impl Sketch, reader: Reader) -> Vec<Stored> {
    let mut fields = Vec::new();
    sketch.write(reader, &mut |field| {
        fields.push(match field {
            Field::Integer(integer) => Stored::Integer(integer),
            Field::Double(double) => Stored::Double(double),
            Field::Text(text) => Stored::Text(text.to_vec()),
            Field::Cells(cells) => Stored::Text(cells.pages().flatten().copied().collect()),
        });
    });
    fields
}

pub fn load<S: Sketch>(fields: &[Stored], reader: Reader) -> Result<S, Error> {
    let mut source = Fields(fields.iter(), reader);
    S::read(&mut source).and_then(|sketch| if source.0.len() == 0 { Ok(sketch) } else { Err(Error::Invalid) })
}

struct Fields<'a>(std::slice::Iter<'a, Stored>, Reader);

impl Source for Fields<'_> {
    fn form(&self) -> Reader {
        self.1
    }

    fn integer(&mut self) -> Result<u64, Error> {
        if let Some(Stored::Integer(integer)) = self.0.next() { Ok(*integer) } else { Err(Error::Invalid) }
    }

    fn double(&mut self) -> Result<f64, Error> {
        if let Some(Stored::Double(double)) = self.0.next() { Ok(*double) } else { Err(Error::Invalid) }
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        if let Some(Stored::Text(text)) = self.0.next() { Ok(text.clone()) } else { Err(Error::Invalid) }
    }

    fn cells(&mut self, byte_count: usize) -> Result<Cells, Error> {
        let (text, mut cells) = (self.text()?, Cells::zeroed(0));
        text.chunks(10_007).for_each(|piece| cells.append(piece, text.len()));
        Some(cells).filter(|_| text.len() == byte_count).ok_or(Error::Invalid)
    }
}
