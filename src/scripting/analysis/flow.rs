//! Abstract interpretation of a chunk: runs its functions with sets of values until no set grows any more.
//!
//! The analysis follows values through registers, upvalues, arguments and results. A value *escapes* if it goes anywhere
//! else, for example into a table. It can then come back as `UNKNOWN`:
//!
//! - If KEYS, `redis` or `redis.call` escapes, the keys of the chunk are uncertain.
//! - If a closure escapes, it can get any arguments, and its results escape.
//!
//! This relies on the sandbox: globals and libraries are read-only, and there is no library `debug`.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::bytecode::{self, Capture, Constant, Function, FunctionId, Instruction, List, Register, Source};
use super::commands::{uses_all_slots, uses_only_declared_keys};
use super::value::*;
use crate::engine::script::{CodeKind, Isolation};
use crate::execution::lookup::CommandLookup;

/// Maximum number of instructions and register copies. It limits the time of the analysis.
const WORK_MAX: usize = 1_000_000;
const MAIN: FunctionId = 0;

/// A local variable that closures use: its function and its register.
type VariableId = (FunctionId, Register);

#[derive(Clone, Copy, Default)]
struct Variable<'b> {
    value: Value<'b>,
    is_assigned_by_closure: bool,
}

/// Everything that is known about the calls of one function.
#[derive(Default)]
struct Summary<'b> {
    is_called: bool,
    has_escaped: bool,
    parameters: Vec<Value<'b>>,
    /// Union of all results.
    result: Value<'b>,
    upvalues: Vec<VariableId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content<'b> {
    Value(Value<'b>),
    /// A closure uses the register, so its value is in `Analysis::variables`.
    Captured,
}

/// The state of a function at one instruction.
#[derive(Clone)]
struct Frame<'b> {
    function: FunctionId,
    registers: Vec<Content<'b>>,
    /// Results of unknown number and their first register. The next instruction takes them.
    open_results: Option<(Register, Values<'b>)>,
}

struct Analysis<'a, 'b> {
    functions: &'a [Function<'b>],
    summaries: Vec<Summary<'b>>,
    variables: BTreeMap<VariableId, Variable<'b>>,
    /// The arguments of each `redis.call` and `redis.pcall`.
    commands: HashSet<Values<'b>>,
    has_uncertain_keys: bool,
    /// True if the main chunk may call Lua functions. The local variables of these functions can then live as long as
    /// the library.
    main_calls_functions: bool,
    /// True if a summary or a variable has grown in this pass.
    has_grown: bool,
    work: usize,
}

/// Returns the isolation that a compiled chunk needs. `dump` is the result of `lua_dump`.
pub fn find_isolation(dump: &[u8], kind: CodeKind, lookup: &CommandLookup) -> Isolation {
    let Some(functions) = bytecode::read(dump) else { return Isolation::Stateful };
    let summary = |function: &Function<'_>| Summary {
        parameters: vec![Value::default(); function.parameters],
        ..Summary::default()
    };
    let mut analysis = Analysis {
        functions: &functions,
        summaries: functions.iter().map(summary).collect(),
        variables: BTreeMap::new(),
        commands: HashSet::new(),
        has_uncertain_keys: false,
        main_calls_functions: false,
        has_grown: false,
        work: 0,
    };
    if analysis.run(kind).is_none() || kind == CodeKind::Library && analysis.keeps_state() {
        Isolation::Stateful
    } else if kind == CodeKind::Script && analysis.commands.iter().any(|args| uses_all_slots(lookup, args)) {
        // Only for scripts. In a library, one function that needs all slots must not make all other functions
        // exclusive.
        Isolation::Exclusive
    } else if analysis.has_uncertain_keys || !analysis.commands.iter().all(|args| uses_only_declared_keys(lookup, args))
    {
        Isolation::Serial
    } else {
        Isolation::Parallel
    }
}

impl<'b> Analysis<'_, 'b> {
    /// Returns `None` if the chunk needs too much work.
    fn run(&mut self, kind: CodeKind) -> Option<()> {
        self.summaries[MAIN].is_called = true;
        loop {
            for id in 0..self.functions.len() {
                if self.summaries[id].has_escaped {
                    let results = self.call_closure(id, &Values::repeated(Value::of(UNKNOWN)));
                    self.escape(results.get(0));
                }
                if self.summaries[id].is_called {
                    self.run_function(id)?;
                }
            }
            if !std::mem::take(&mut self.has_grown) || kind == CodeKind::Script && self.has_uncertain_keys {
                return Some(());
            }
        }
    }

    /// Returns true if a call can store a value in the variables of the library, where a later call sees it.
    fn keeps_state(&self) -> bool {
        self.variables.iter().any(|((function, _), variable)| {
            (*function == MAIN || self.main_calls_functions)
                && (variable.is_assigned_by_closure || variable.value.may_be(UNKNOWN | KEYS))
        })
    }

    // ---- control flow -------------------------------------------------------------------------------------------

    fn run_function(&mut self, id: FunctionId) -> Option<()> {
        let function = &self.functions[id];
        let mut registers: Vec<_> = self.summaries[id].parameters.iter().copied().map(Content::Value).collect();
        // A function with varargs can have the table `arg` after its parameters.
        registers.extend((function.has_varargs && id != MAIN).then_some(Content::Value(Value::of(UNKNOWN))));
        registers.resize(function.registers, Content::Value(Value::default()));
        // The frames at the targets of jumps, and the targets whose frames have grown.
        let mut frames = BTreeMap::from([(0, Frame { function: id, registers, open_results: None })]);
        let mut pending = BTreeSet::from([0]);
        while let Some(mut at) = pending.pop_first() {
            let mut frame = frames[&at].clone();
            let step = loop {
                let step = function.steps.get(at)?;
                self.work += 1;
                self.run_instruction(&mut frame, &step.instruction);
                match step.next {
                    [Some(next), None] if next == at + 1 && !frames.contains_key(&next) => at = next,
                    _ => break step,
                }
            };
            for next in step.next.into_iter().flatten().rev() {
                if let Instruction::CopyOrSkip { to, from } = step.instruction
                    && next == at + 1
                {
                    self.run_instruction(&mut frame, &Instruction::Copy { to, from: Source::Register(from) });
                }
                self.work += function.registers;
                let has_grown = match frames.get_mut(&next) {
                    Some(known) => self.merge(known, &frame),
                    None => frames.insert(next, frame.clone()).is_none(),
                };
                if has_grown {
                    pending.insert(next);
                }
            }
            if self.work > WORK_MAX {
                return None;
            }
        }
        Some(())
    }

    /// Adds the values of `frame` to `known`. Returns true if `known` has grown.
    fn merge(&mut self, known: &mut Frame<'b>, frame: &Frame<'b>) -> bool {
        let mut has_grown = false;
        for (register, (old, new)) in known.registers.iter_mut().zip(&frame.registers).enumerate() {
            let merged = match (*old, *new) {
                (Content::Value(old), Content::Value(new)) => Content::Value(self.union(old, new)),
                (Content::Value(value), Content::Captured) | (Content::Captured, Content::Value(value)) => {
                    let value = self.share(value);
                    self.add_to_variable((frame.function, register), value);
                    Content::Captured
                }
                (Content::Captured, Content::Captured) => Content::Captured,
            };
            has_grown |= std::mem::replace(old, merged) != merged;
        }
        has_grown
    }

    fn run_instruction(&mut self, frame: &mut Frame<'b>, instruction: &Instruction) {
        match *instruction {
            Instruction::Copy { to, from } => {
                let value = self.operand(frame, from);
                self.write(frame, to, value);
            }
            Instruction::SetNilOrBoolean(ref range) => {
                range.clone().for_each(|to| self.write(frame, to, Value::default()));
            }
            Instruction::Compute { to, ref from } => {
                self.work += from.len();
                let mut result = IMMUTABLE;
                for operand in from {
                    // A metamethod of one operand gets both operands, and can return anything.
                    let value = self.operand(frame, *operand);
                    self.escape(value);
                    result |= value.kinds & UNKNOWN;
                }
                self.write(frame, to, Value::of(result));
            }
            Instruction::GetUpvalue { to, upvalue } => {
                let value = self.variables[&self.summaries[frame.function].upvalues[upvalue]].value;
                self.write(frame, to, value);
            }
            Instruction::SetUpvalue { from, upvalue } => {
                let (id, value) = (self.summaries[frame.function].upvalues[upvalue], self.read(frame, from));
                self.add_to_variable(id, value).is_assigned_by_closure = true;
            }
            Instruction::GetGlobal { to, name } => {
                let name = self.operand(frame, Source::Constant(name));
                let value = self.global(name.as_text().unwrap_or_default());
                self.write(frame, to, value);
            }
            Instruction::SetGlobal { from } => {
                let value = self.read(frame, from);
                self.escape(value);
            }
            Instruction::NewTable { to } => self.write(frame, to, Value::of(NEW_TABLE)),
            Instruction::GetField { to, table, key } | Instruction::GetMethod { to, table, key } => {
                let (table, key) = (self.read(frame, table), self.operand(frame, key));
                if matches!(instruction, Instruction::GetMethod { .. }) {
                    self.write(frame, to + 1, table);
                }
                let field = self.field(table, key);
                self.write(frame, to, field);
            }
            Instruction::SetField { table, key, value } => self.set_field(frame, table, key, value),
            Instruction::SetElements(list) => {
                self.read_list(frame, list).starting_at(0).for_each(|element| self.escape(element));
            }
            Instruction::Call { function, arguments, results } => self.run_call(frame, function, arguments, results),
            Instruction::Return(list) => {
                for value in self.read_list(frame, list).starting_at(0) {
                    self.summaries[frame.function].result = self.grow(self.summaries[frame.function].result, value);
                }
            }
            Instruction::Count { variable } => self.write(frame, variable, Value::of(IMMUTABLE)),
            Instruction::Iterate { iterator, variables } => {
                let [function, state, control] = [0, 1, 2].map(|offset| self.read(frame, iterator + offset));
                let results = self.call(frame.function, function, &Values::exactly(&[state, control]));
                self.write(frame, iterator + 2, results.get(0));
                self.write_list(frame, List { first: iterator + 3, count: Some(variables) }, results);
            }
            Instruction::Closure { to, function, ref captures } => {
                self.write(frame, to, Value { closure: Some(function), ..Value::default() });
                let upvalues = captures.iter().map(|capture| self.capture(frame, *capture)).collect();
                self.summaries[function].upvalues = upvalues;
            }
            Instruction::Close(first) => {
                for register in first..frame.registers.len() {
                    if frame.registers[register] == Content::Captured {
                        frame.registers[register] = Content::Value(self.read(frame, register));
                    }
                }
            }
            Instruction::Varargs(list) => self.write_list(frame, list, Values::repeated(Value::of(UNKNOWN))),
            Instruction::CopyOrSkip { .. } | Instruction::NoEffect => {}
        }
    }

    // ---- sets of values -----------------------------------------------------------------------------------------

    fn union(&mut self, one: Value<'b>, other: Value<'b>) -> Value<'b> {
        one.union(other, |closure| self.escape_closure(closure))
    }

    /// Returns the union of two sets. If it is larger than `known`, requests another pass.
    fn grow(&mut self, known: Value<'b>, value: Value<'b>) -> Value<'b> {
        let union = self.union(known, value);
        self.has_grown |= union != known;
        union
    }

    fn escape(&mut self, value: Value<'b>) {
        self.has_uncertain_keys |= value.may_be(KEYS | REDIS | REDIS_CALL);
        if let Some(closure) = value.closure {
            self.escape_closure(closure);
        }
    }

    fn escape_closure(&mut self, closure: FunctionId) {
        self.has_grown |= !std::mem::replace(&mut self.summaries[closure].has_escaped, true);
    }

    /// Returns the set for a value that gets a second reference. A new table becomes `UNKNOWN`.
    fn share(&mut self, value: Value<'b>) -> Value<'b> {
        if !value.may_be(NEW_TABLE) {
            return value;
        }
        self.union(Value { kinds: value.kinds & !NEW_TABLE, ..value }, Value::of(UNKNOWN))
    }

    // ---- registers and variables --------------------------------------------------------------------------------

    fn read(&mut self, frame: &mut Frame<'b>, register: Register) -> Value<'b> {
        match &mut frame.registers[register] {
            Content::Value(value) => {
                *value = self.share(*value);
                *value
            }
            Content::Captured => self.variables[&(frame.function, register)].value,
        }
    }

    fn write(&mut self, frame: &mut Frame<'b>, register: Register, value: Value<'b>) {
        match &mut frame.registers[register] {
            Content::Value(old) => *old = value,
            Content::Captured => {
                let value = self.share(value);
                self.add_to_variable((frame.function, register), value);
            }
        }
    }

    fn operand(&mut self, frame: &mut Frame<'b>, operand: Source) -> Value<'b> {
        let literal = match operand {
            Source::Register(register) => return self.read(frame, register),
            Source::Constant(index) => match self.functions[frame.function].constants[index] {
                Constant::NilOrBoolean => None,
                Constant::Text(text) => Some(Literal::Text(text)),
                Constant::Number(number) if f64::from(number as i32) == number => Some(Literal::Integer(number as i32)),
                Constant::Number(_) => return Value::of(IMMUTABLE),
            },
        };
        Value { literal, ..Value::default() }
    }

    fn read_list(&mut self, frame: &mut Frame<'b>, list: List) -> Values<'b> {
        let (end, tail) = match list.count {
            Some(count) => (list.first + count, Values::default()),
            None => frame.open_results.take().expect("the previous instruction has left its results"),
        };
        self.work += end - list.first;
        let fixed = (list.first..end).map(|register| self.read(frame, register)).chain(tail.fixed).collect();
        Values { fixed, rest: tail.rest }
    }

    fn write_list(&mut self, frame: &mut Frame<'b>, list: List, values: Values<'b>) {
        match list.count {
            Some(count) => (0..count).for_each(|index| self.write(frame, list.first + index, values.get(index))),
            None => frame.open_results = Some((list.first, values)),
        }
    }

    fn add_to_variable(&mut self, id: VariableId, value: Value<'b>) -> &mut Variable<'b> {
        let value = self.grow(self.variables.get(&id).map_or(Value::default(), |known| known.value), value);
        let variable = self.variables.entry(id).or_default();
        variable.value = value;
        variable
    }

    fn capture(&mut self, frame: &mut Frame<'b>, capture: Capture) -> VariableId {
        match capture {
            Capture::Upvalue(upvalue) => self.summaries[frame.function].upvalues[upvalue],
            Capture::Local(register) => {
                let value = self.read(frame, register);
                self.add_to_variable((frame.function, register), value);
                frame.registers[register] = Content::Captured;
                (frame.function, register)
            }
        }
    }

    // ---- tables -------------------------------------------------------------------------------------------------

    fn global(&mut self, name: &[u8]) -> Value<'b> {
        Value::of(match name {
            b"KEYS" => KEYS,
            b"redis" | b"server" => REDIS,
            b"table" | b"cjson" | b"cmsgpack" => LIBRARY,
            b"type" | b"tostring" | b"tonumber" => READER,
            b"pairs" | b"ipairs" => PAIRS,
            b"next" => NEXT,
            b"unpack" => UNPACK,
            b"pcall" => PCALL,
            // These give access to all globals, or run code that the analysis does not see.
            b"_G" | b"load" | b"loadstring" | b"getfenv" | b"setfenv" | b"newproxy" => {
                self.has_uncertain_keys = true;
                UNKNOWN
            }
            _ => UNKNOWN,
        })
    }

    fn field(&mut self, table: Value<'b>, key: Value<'b>) -> Value<'b> {
        // The metamethod `__index` gets the key.
        self.escape(key);
        let mut kinds = if table.is_only(KEYS | REDIS | LIBRARY) { 0 } else { UNKNOWN };
        if table.may_be(KEYS) {
            kinds |= KEY;
        }
        if table.may_be(REDIS) {
            kinds |= match key.as_text() {
                Some(b"call" | b"pcall") => REDIS_CALL,
                Some(b"register_function") => REGISTER_FUNCTION,
                Some(b"log") => READER,
                Some(_) => IMMUTABLE,
                None => REDIS_CALL | UNKNOWN,
            };
        }
        if table.may_be(LIBRARY) {
            kinds |= match key.as_text() {
                Some(b"concat" | b"getn" | b"maxn" | b"encode" | b"pack") => READER,
                Some(b"remove") => UNPACK,
                _ => UNKNOWN,
            };
        }
        Value::of(kinds)
    }

    fn set_field(&mut self, frame: &mut Frame<'b>, table: Register, key: Source, value: Source) {
        let (key, mut value) = (self.operand(frame, key), self.operand(frame, value));
        match &mut frame.registers[table] {
            Content::Value(table) if table.kinds == NEW_TABLE => {
                if table.closure.is_none() && key.as_text() == Some(b"callback") {
                    table.closure = value.closure.take();
                }
            }
            _ => {
                let table = self.read(frame, table);
                self.escape(table);
            }
        }
        self.escape(key);
        self.escape(value);
    }

    // ---- calls --------------------------------------------------------------------------------------------------

    fn run_call(&mut self, frame: &mut Frame<'b>, register: Register, arguments: List, results: List) {
        let function = self.read(frame, register);
        let arguments = match frame.registers.get(arguments.first) {
            Some(Content::Value(table))
                if function == Value::of(REGISTER_FUNCTION)
                    && arguments.count == Some(1)
                    && table.kinds == NEW_TABLE =>
            {
                // Treat `f{callback = ...}` with named arguments like `f(name, callback)`.
                Values::exactly(&[Value::of(IMMUTABLE), Value { kinds: 0, ..*table }])
            }
            _ => self.read_list(frame, arguments),
        };
        let values = self.call(frame.function, function, &arguments);
        // The register of the function and all higher registers are temporary. Clear them, so that the next merge
        // ignores their old values.
        frame.registers[register..].fill(Content::Value(Value::default()));
        self.write_list(frame, results, values);
    }

    /// Applies the effects of a call, and returns its results.
    fn call(&mut self, caller: FunctionId, function: Value<'b>, arguments: &Values<'b>) -> Values<'b> {
        self.work += arguments.fixed.len();
        let mut outcomes = Vec::new();
        if let Some(closure) = function.closure {
            self.main_calls_functions |= caller == MAIN;
            outcomes.push(self.call_closure(closure, arguments));
        }
        for kind in (0..Kinds::BITS).map(|bit| 1 << bit).filter(|kind| function.may_be(*kind)) {
            outcomes.push(self.call_built_in(caller, kind, arguments));
        }
        if outcomes.len() <= 1 {
            return outcomes.pop().unwrap_or_default();
        }
        let all = outcomes.iter().flat_map(|results| results.starting_at(0));
        Values::repeated(all.fold(Value::default(), |union, value| self.union(union, value)))
    }

    fn call_closure(&mut self, id: FunctionId, arguments: &Values<'b>) -> Values<'b> {
        let function = &self.functions[id];
        self.has_grown |= !std::mem::replace(&mut self.summaries[id].is_called, true);
        self.work += function.parameters;
        for index in 0..function.parameters {
            self.summaries[id].parameters[index] =
                self.grow(self.summaries[id].parameters[index], arguments.get(index));
        }
        if function.has_varargs {
            arguments.starting_at(function.parameters).for_each(|value| self.escape(value));
        }
        Values::repeated(self.summaries[id].result)
    }

    fn call_built_in(&mut self, caller: FunctionId, kind: Kinds, arguments: &Values<'b>) -> Values<'b> {
        let (first, unknown) = (arguments.get(0), Value::of(UNKNOWN));
        match kind {
            REDIS_CALL => {
                self.commands.insert(arguments.clone());
                Values::exactly(&[unknown])
            }
            REGISTER_FUNCTION => {
                if let Some(callback) = arguments.get(1).closure {
                    self.call_closure(callback, &Values::exactly(&[Value::of(KEYS), unknown]));
                }
                // Only a closure needs analysis here. A built-in callback gets two tables as arguments, so it cannot
                // run a command.
                Values::default()
            }
            READER => Values::repeated(unknown),
            PAIRS => Values::exactly(&[Value::of(NEXT), first, Value::of(IMMUTABLE)]),
            NEXT => Values { fixed: vec![unknown], rest: Some(self.field(first, unknown)) },
            UNPACK => Values::repeated(self.field(first, unknown)),
            PCALL if !arguments.fixed.is_empty() && self.work <= WORK_MAX => {
                let arguments = Values { fixed: arguments.fixed[1..].to_vec(), rest: arguments.rest };
                let results = self.call(caller, first, &arguments);
                Values::repeated(results.starting_at(0).fold(unknown, |union, value| self.union(union, value)))
            }
            _ => {
                self.main_calls_functions |= caller == MAIN;
                arguments.starting_at(0).for_each(|value| self.escape(value));
                Values::repeated(unknown)
            }
        }
    }
}
