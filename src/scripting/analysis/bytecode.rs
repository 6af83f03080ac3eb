//! Reads the result of `lua_dump`, in the format of Lua 5.1 and the byte order of this machine. The bytes always come
//! from the compiler in this process.

use std::ops::Range;

const HEADER_BYTES: usize = 12;
/// Operands from this value on are constants, and smaller ones are registers.
const FIRST_CONSTANT: usize = 256;
/// Value of the jump field that means "continue with the next instruction".
const JUMP_BIAS: usize = (1 << 17) - 1;

/// Maximum number of instructions in a chunk. It limits the memory of the analysis.
const INSTRUCTIONS_MAX: usize = 200_000;

pub type Register = usize;
/// Index of a function in the result of [`read`]. The main chunk has the index 0.
pub type FunctionId = usize;

pub enum Constant<'b> {
    NilOrBoolean,
    Number(f64),
    Text(&'b [u8]),
}

#[derive(Clone, Copy)]
pub enum Source {
    Register(Register),
    Constant(usize),
}

/// A variable of the enclosing function that a closure uses.
#[derive(Clone, Copy)]
pub enum Capture {
    Local(Register),
    Upvalue(usize),
}

/// Consecutive registers. Without `count`, the number of values is known only at run time.
#[derive(Clone, Copy)]
pub struct List {
    pub first: Register,
    pub count: Option<usize>,
}

/// An instruction. Instructions that move values in the same way share a variant.
pub enum Instruction {
    Copy {
        to: Register,
        from: Source,
    },
    SetNilOrBoolean(Range<Register>),
    /// Arithmetic, the length operator or a concatenation.
    Compute {
        to: Register,
        from: Vec<Source>,
    },
    GetUpvalue {
        to: Register,
        upvalue: usize,
    },
    SetUpvalue {
        from: Register,
        upvalue: usize,
    },
    GetGlobal {
        to: Register,
        name: usize,
    },
    SetGlobal {
        from: Register,
    },
    NewTable {
        to: Register,
    },
    GetField {
        to: Register,
        table: Register,
        key: Source,
    },
    GetMethod {
        to: Register,
        table: Register,
        key: Source,
    },
    SetField {
        table: Register,
        key: Source,
        value: Source,
    },
    SetElements(List),
    /// Copies a value and continues with the next instruction, or skips that instruction without a copy.
    CopyOrSkip {
        to: Register,
        from: Register,
    },
    Call {
        function: Register,
        arguments: List,
        results: List,
    },
    Return(List),
    /// One step of a numeric `for`.
    Count {
        variable: Register,
    },
    /// One step of a generic `for`.
    Iterate {
        iterator: Register,
        variables: usize,
    },
    Closure {
        to: Register,
        function: FunctionId,
        captures: Vec<Capture>,
    },
    /// Ends the scope of the variables from this register on.
    Close(Register),
    Varargs(List),
    /// A jump, a comparison, or an operand of the previous instruction.
    NoEffect,
}

pub struct Step {
    pub instruction: Instruction,
    /// The positions at which the function can continue.
    pub next: [Option<usize>; 2],
}

#[derive(Default)]
pub struct Function<'b> {
    pub parameters: usize,
    pub has_varargs: bool,
    pub registers: usize,
    upvalues: usize,
    pub constants: Vec<Constant<'b>>,
    pub steps: Vec<Step>,
}

/// Returns all functions of a chunk, or `None` if it is too long or has another format.
pub fn read(dump: &[u8]) -> Option<Vec<Function<'_>>> {
    let mut reader = Reader { rest: dump.get(HEADER_BYTES..)?, functions: Vec::new(), instructions: 0 };
    reader.function()?;
    reader.rest.is_empty().then_some(reader.functions)
}

struct Reader<'b> {
    rest: &'b [u8],
    functions: Vec<Function<'b>>,
    instructions: usize,
}

impl<'b> Reader<'b> {
    fn bytes(&mut self, count: usize) -> Option<&'b [u8]> {
        self.rest.split_off(..count)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    fn word(&mut self) -> Option<usize> {
        self.array().map(|bytes| u32::from_ne_bytes(bytes) as usize)
    }

    fn instruction(&mut self) -> Option<usize> {
        self.instructions += 1;
        self.word().filter(|_| self.instructions <= INSTRUCTIONS_MAX)
    }

    /// Returns a string without its final zero byte.
    fn text(&mut self) -> Option<&'b [u8]> {
        let len = usize::from_ne_bytes(self.array()?);
        Some(&self.bytes(len)?[..len.saturating_sub(1)])
    }

    /// Reads a count, and then this number of items.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.word()?).map(|_| item(self)).collect()
    }

    fn constant(&mut self) -> Option<Constant<'b>> {
        match self.array()? {
            [0] => Some(Constant::NilOrBoolean),
            [1] => self.bytes(1).map(|_| Constant::NilOrBoolean),
            [3] => self.array().map(|bytes| Constant::Number(f64::from_ne_bytes(bytes))),
            [4] => self.text().map(Constant::Text),
            _ => None,
        }
    }

    /// Reads a function and the functions inside it. Lua's compiler limits the nesting to 200 levels.
    fn function(&mut self) -> Option<FunctionId> {
        let id = self.functions.len();
        self.functions.push(Function::default());
        let (_source, _first_line, _last_line) = (self.text()?, self.word()?, self.word()?);
        let [upvalues, parameters, varargs, registers] = self.array()?.map(usize::from);
        let (code, constants) = (self.list(Self::instruction)?, self.list(Self::constant)?);
        let children = self.list(Self::function)?;
        let _lines = self.list(Self::word)?;
        let _local_names = self.list(|reader| reader.text().and(reader.bytes(8)))?;
        let _upvalue_names = self.list(Self::text)?;
        let steps = (0..code.len()).map(|at| self.decode(&code, at, &children));
        // An operand word of the previous instruction may be invalid as an instruction. No path leads to it.
        let steps = steps.map(|step| step.unwrap_or(Step { instruction: Instruction::NoEffect, next: [None; 2] }));
        let steps = steps.collect();
        self.functions[id] = Function { parameters, has_varargs: varargs != 0, registers, upvalues, constants, steps };
        Some(id)
    }

    fn decode(&self, code: &[usize], at: usize, children: &[FunctionId]) -> Option<Step> {
        use Instruction::*;
        let word = code[at];
        let (a, b, c, wide) = (word >> 6 & 0xff, word >> 23, word >> 14 & 0x1ff, word >> 14);
        let operand =
            |field: usize| field.checked_sub(FIRST_CONSTANT).map_or(Source::Register(field), Source::Constant);
        let list = |first, field: usize| List { first, count: field.checked_sub(1) };
        let jump = (at + 1 + wide).checked_sub(JUMP_BIAS);
        let skip = |count: usize| [Some(at + 1 + count), None];
        let (go_on, may_skip) = (skip(0), [Some(at + 1), Some(at + 2)]);
        let (instruction, next) = match word & 0x3f {
            MOVE => (Copy { to: a, from: Source::Register(b) }, go_on),
            LOAD_CONSTANT => (Copy { to: a, from: Source::Constant(wide) }, go_on),
            LOAD_BOOLEAN => (SetNilOrBoolean(a..a + 1), skip(usize::from(c != 0))),
            LOAD_NIL => (SetNilOrBoolean(a..b + 1), go_on),
            GET_UPVALUE => (GetUpvalue { to: a, upvalue: b }, go_on),
            GET_GLOBAL => (GetGlobal { to: a, name: wide }, go_on),
            GET_TABLE => (GetField { to: a, table: b, key: operand(c) }, go_on),
            SET_GLOBAL => (SetGlobal { from: a }, go_on),
            SET_UPVALUE => (SetUpvalue { from: a, upvalue: b }, go_on),
            SET_TABLE => (SetField { table: a, key: operand(b), value: operand(c) }, go_on),
            NEW_TABLE => (NewTable { to: a }, go_on),
            SELF => (GetMethod { to: a, table: b, key: operand(c) }, go_on),
            ADD..=POWER => (Compute { to: a, from: vec![operand(b), operand(c)] }, go_on),
            NEGATE => (Compute { to: a, from: vec![operand(b)] }, go_on),
            NOT => (SetNilOrBoolean(a..a + 1), go_on),
            // The length of a table calls no metamethod in Lua 5.1.
            LENGTH => (Compute { to: a, from: Vec::new() }, go_on),
            CONCATENATE => (Compute { to: a, from: (b..=c).map(Source::Register).collect() }, go_on),
            JUMP | FOR_PREPARE => (NoEffect, [jump, None]),
            // A comparison calls a metamethod only if both operands have it. KEYS and `redis` have none.
            EQUAL..=TEST => (NoEffect, may_skip),
            TEST_SET => (CopyOrSkip { to: a, from: b }, may_skip),
            // The compiler puts a RETURN after each tail call, so a tail call can count as a normal call.
            CALL | TAIL_CALL => (Call { function: a, arguments: list(a + 1, b), results: list(a, c) }, go_on),
            RETURN => (Return(list(a, b)), [None; 2]),
            FOR_LOOP => (Count { variable: a + 3 }, [Some(at + 1), jump]),
            ITERATOR_LOOP => (Iterate { iterator: a, variables: c }, may_skip),
            SET_LIST => (SetElements(List { first: a + 1, count: (b > 0).then_some(b) }), skip(usize::from(c == 0))),
            CLOSE => (Close(a), go_on),
            CLOSURE => {
                let function = *children.get(wide)?;
                let operands = code.get(at + 1..at + 1 + self.functions[function].upvalues)?;
                let capture = |word: &usize| match word & 0x3f {
                    MOVE => Capture::Local(word >> 23),
                    _ => Capture::Upvalue(word >> 23),
                };
                (Closure { to: a, function, captures: operands.iter().map(capture).collect() }, skip(operands.len()))
            }
            VARARGS => (Varargs(list(a, b)), go_on),
            _ => return None,
        };
        Some(Step { instruction, next })
    }
}

// The operation codes. The five codes after ADD are arithmetic, and the two codes after EQUAL are comparisons.
const MOVE: usize = 0;
const LOAD_CONSTANT: usize = 1;
const LOAD_BOOLEAN: usize = 2;
const LOAD_NIL: usize = 3;
const GET_UPVALUE: usize = 4;
const GET_GLOBAL: usize = 5;
const GET_TABLE: usize = 6;
const SET_GLOBAL: usize = 7;
const SET_UPVALUE: usize = 8;
const SET_TABLE: usize = 9;
const NEW_TABLE: usize = 10;
const SELF: usize = 11;
const ADD: usize = 12;
const POWER: usize = 17;
const NEGATE: usize = 18;
const NOT: usize = 19;
const LENGTH: usize = 20;
const CONCATENATE: usize = 21;
const JUMP: usize = 22;
const EQUAL: usize = 23;
const TEST: usize = 26;
const TEST_SET: usize = 27;
const CALL: usize = 28;
const TAIL_CALL: usize = 29;
const RETURN: usize = 30;
const FOR_LOOP: usize = 31;
const FOR_PREPARE: usize = 32;
const ITERATOR_LOOP: usize = 33;
const SET_LIST: usize = 34;
const CLOSE: usize = 35;
const CLOSURE: usize = 36;
const VARARGS: usize = 37;
