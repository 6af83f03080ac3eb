//! Turns the items of `ft_index0` into the arguments of FT.CREATE.

use std::io::Read;
use std::sync::Arc;

use cairn_search::{Algorithm, Definition, Dictionary, Item, NamedDefinition, Synonyms, VectorOptions};

use super::{
    DICTIONARIES_ID, LANGUAGES, READ_VERSIONS, VERSION_WITH_INDEX_ALL, VERSION_WITH_SVS, algorithm, field_option,
    field_type, index_flag, tag_flag,
};
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::error::RdbError;
use crate::types::rdb::module_data::{self, ModuleItem};

/// Limit for the memory of all definitions in a file.
const BYTES_MAX: usize = 1 << 30;

/// Reads the data after its id. Returns `None` if it has a version or an option that Cairn lacks.
pub fn read<R: Read>(source: &mut ChecksumReader<R>, id: u64) -> Result<Option<Vec<Item>>, RdbError> {
    let (version, items) = (module_data::version(id), module_data::read_items(source, BYTES_MAX)?);
    let read = if id == DICTIONARIES_ID { Items::dictionary } else { Items::index };
    Ok(items.and_then(|items| Items { rest: items.into_iter(), version }.all(read)))
}

struct Items {
    rest: std::vec::IntoIter<ModuleItem>,
    version: u8,
}

#[derive(Default)]
struct Arguments(Vec<Vec<u8>>);

impl Arguments {
    fn add(&mut self, argument: impl AsRef<[u8]>) {
        self.0.push(argument.as_ref().to_vec());
    }

    fn add_option(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.add(name);
        self.add(value);
    }

    fn add_list(&mut self, name: &str, values: Vec<Vec<u8>>) {
        self.add_option(name, values.len().to_string());
        self.0.extend(values);
    }
}

impl Items {
    fn integer(&mut self) -> Option<u64> {
        if let ModuleItem::Integer(integer) = self.rest.next()? { Some(integer) } else { None }
    }

    fn double(&mut self) -> Option<f64> {
        if let ModuleItem::Double(double) = self.rest.next()? { Some(double) } else { None }
    }

    fn bytes(&mut self) -> Option<Vec<u8>> {
        if let ModuleItem::String(bytes) = self.rest.next()? { Some(bytes) } else { None }
    }

    fn text(&mut self) -> Option<Vec<u8>> {
        let mut bytes = self.bytes()?;
        (bytes.pop()? == 0).then_some(bytes)
    }

    fn optional_text(&mut self) -> Option<Option<Vec<u8>>> {
        if self.integer()? == 0 { Some(None) } else { self.text().map(Some) }
    }

    fn list<T>(&mut self, mut read: impl FnMut(&mut Items) -> Option<T>) -> Option<Vec<T>> {
        (0..self.integer()?).map(|_| read(self)).collect()
    }

    fn all(mut self, read: fn(&mut Items) -> Option<Item>) -> Option<Vec<Item>> {
        self.integer()?;
        let mut items = if self.rest.len() == 0 { Vec::new() } else { self.list(read)? };
        items.retain(|item| !matches!(item, Item::Dictionary(dictionary) if dictionary.words.is_empty()));
        self.rest.all(|item| item == ModuleItem::Integer(0)).then_some(items)
    }

    fn dictionary(&mut self) -> Option<Item> {
        let (name, words) = (self.text()?, self.list(|items| items.text().filter(|_| items.double().is_some()))?);
        Some(Item::Dictionary(Dictionary { name, words: words.into_iter().collect() }))
    }

    fn index(&mut self) -> Option<Item> {
        let (name, flags) = (self.text()?, self.integer()?);
        if !READ_VERSIONS.contains(&self.version) {
            return None;
        }
        let (mut arguments, mut schema) = (Arguments::default(), Arguments::default());
        self.list(|items| items.field(&mut schema))?;
        self.rule(&mut arguments)?;
        let has = |flag: u64| flags & flag != 0;
        let words = [
            (has(index_flag::MANY_TEXT_FIELDS), "MAXTEXTFIELDS"),
            (!has(index_flag::POSITIONS), "NOOFFSETS"),
            (has(index_flag::POSITIONS) && !has(index_flag::BYTE_OFFSETS), "NOHL"),
            (!has(index_flag::FIELD_SETS), "NOFIELDS"),
            (!has(index_flag::FREQUENCIES), "NOFREQS"),
            (has(index_flag::SKIPS_SCAN), "SKIPINITIALSCAN"),
        ];
        words.iter().filter(|(is_given, _)| *is_given).for_each(|(_, word)| arguments.add(word));
        if has(index_flag::STOP_WORDS) {
            arguments.add_list("STOPWORDS", self.list(Items::bytes)?);
        }
        let mut synonyms = Synonyms::default();
        if has(index_flag::SYNONYMS) {
            for (word, groups) in self.list(|items| Some((items.text()?, items.list(Items::text)?)))? {
                groups.iter().for_each(|group| synonyms.add(group, &word));
            }
        }
        let (timeout_ms, aliases) = (self.integer()?, self.list(Items::text)?);
        if has(index_flag::TEMPORARY) && timeout_ms.cast_signed() > 0 {
            arguments.add_option("TEMPORARY", timeout_ms.div_ceil(1000).to_string());
        }
        arguments.add("SCHEMA");
        arguments.0.extend(schema.0);
        let definition = Arc::new(Definition::parse_stored(&arguments.0).ok()?);
        let (aliases, synonyms) = (aliases.into_iter().collect(), Arc::new(synonyms));
        Some(Item::Index(NamedDefinition { name, aliases, definition, synonyms }))
    }

    fn field(&mut self, schema: &mut Arguments) -> Option<()> {
        let (name, path) = (self.text()?, self.optional_text()?);
        let (kind, options, _sort_place) = (self.integer()?, self.integer()?, self.integer()?);
        // Otherwise a name such as `weight` would be an option of the field before it.
        schema.add_option("SCHEMA", "ADD");
        if let Some(path) = path {
            schema.add(path);
            schema.add("AS");
        }
        schema.add(name);
        match kind {
            field_type::NUMERIC => schema.add("NUMERIC"),
            field_type::GEO => schema.add("GEO"),
            field_type::SHAPE => schema.add_option("GEOSHAPE", if self.integer()? == 0 { "FLAT" } else { "SPHERICAL" }),
            field_type::VECTOR => self.vector_index(schema)?,
            field_type::TEXT => {
                let (_number, weight) = (self.integer()?, self.double()?);
                schema.add("TEXT");
                schema.add_option("WEIGHT", weight.to_string());
                if options & field_option::SOUNDS != 0 {
                    schema.add_option("PHONETIC", "dm:en");
                }
            }
            field_type::TAG => {
                let (flags, separator) = (self.integer()?, self.bytes()?);
                schema.add("TAG");
                if separator != [0] {
                    schema.add_option("SEPARATOR", separator);
                }
                if flags & tag_flag::CASE_SENSITIVE != 0 {
                    schema.add("CASESENSITIVE");
                }
            }
            _ => return None,
        }
        let known =
            field_option::WORDS.iter().fold(field_option::UNORDERED | field_option::SOUNDS, |all, (bit, _)| all | bit);
        let is_given =
            |bit: u64| options & bit != 0 && (bit != field_option::UNF || options & field_option::SORTABLE != 0);
        field_option::WORDS.iter().filter(|(bit, _)| is_given(*bit)).for_each(|(_, word)| schema.add(word));
        (options & !known == 0).then_some(())
    }

    fn skip_integers(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.integer().map(drop))
    }

    fn vector_index(&mut self, schema: &mut Arguments) -> Option<()> {
        let (_vector_bytes, mut number, mut options) = (self.integer()?, self.integer()?, Arguments::default());
        if number == algorithm::TIERED {
            number = self.integer()?;
            self.skip_integers(1)?;
        }
        options.add_option("TYPE", VectorOptions::TYPE_NAMES.get(self.integer()? as usize)?);
        options.add_option("DIM", self.integer()?.to_string());
        options.add_option("DISTANCE_METRIC", VectorOptions::METRIC_NAMES.get(self.integer()? as usize)?);
        let capacities = usize::from(self.version < VERSION_WITH_SVS);
        let (algorithm, unused_count) = match number {
            algorithm::FLAT => (Algorithm::Flat, 1 + 2 * capacities),
            algorithm::HNSW => (Algorithm::Hnsw, 1 + capacities),
            algorithm::SVS => (Algorithm::Vamana, 2),
            _ => return None,
        };
        self.skip_integers(unused_count)?;
        if let Some([degree, construction, runtime]) = algorithm.graph_options() {
            // 0 stands for the default.
            let mut add = |name, value: f64| (value > 0.0).then(|| options.add_option(name, value.to_string()));
            add(degree, self.integer()? as f64);
            add(construction, self.integer()? as f64);
            self.skip_integers((algorithm == Algorithm::Vamana).into())?;
            add(runtime, self.integer()? as f64);
            add("EPSILON", if self.version < VERSION_WITH_SVS { 0.0 } else { self.double()? });
        }
        schema.add("VECTOR");
        schema.add_list(algorithm.name(), options.0);
        Some(())
    }

    fn rule(&mut self, arguments: &mut Arguments) -> Option<()> {
        arguments.add_option("ON", self.text()?);
        arguments.add_list("PREFIX", self.list(Items::text)?);
        for option in ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"] {
            self.optional_text()?.into_iter().for_each(|text| arguments.add_option(option, text));
        }
        arguments.add_option("SCORE", self.double()?.to_string());
        arguments.add_option("LANGUAGE", LANGUAGES.split(' ').nth(self.integer()?.try_into().ok()?)?);
        if self.version >= VERSION_WITH_INDEX_ALL {
            self.integer()?;
        }
        Some(())
    }
}
