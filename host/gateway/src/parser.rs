//! Parses a query into statements. `docs/reference/gateway.md` has the grammar.
//!
//! Guarantees that a statement is understood completely or refused: no clause is ever skipped.

use crate::datum::Datum;
use crate::error::{Result, SqlError, code, excerpt};
use crate::lexer::{Token, syntax_error, tokenize};
use crate::statement::{
    Argument, Call, Constant, Expression, Isolation, Modes, Projection, Scope, Statement,
};
use crate::types::{InputType, PgType};

/// Maximum nesting of parentheses, arrays and casts, which bounds the recursion.
const DEPTH_MAX: usize = 32;

/// Maximum number of columns in a select list, as in PostgreSQL.
const COLUMNS_MAX: usize = 1_664;

/// Maximum length of a name in bytes. The name of a channel may be a whole call.
const NAME_BYTES_MAX: usize = 1_024;

/// Words that start a clause of SQL, and so are not names unless they are quoted.
const KEYWORDS: [&str; 12] = [
    "all", "distinct", "for", "from", "group", "into", "join", "limit", "offset", "order", "union",
    "where",
];

const NOT_SQL_HINT: &str = "Use CALL component.function(...), or SELECT * FROM \
    component.function(...) without further clauses. To query tables with SQL, run `aspen sql`.";

const NAME_HINT: &str = "Write component.function(...). Quote an alias that has a hyphen or a \
    capital letter, as in \"my-shop\".checkout(...).";

const LISTEN_HINT: &str = "Write LISTEN channel AS SELECT * FROM component.function(...), or \
    LISTEN \"component.function(...)\".";

/// Returns the statements of a query, or only `Statement::Empty` if it has none.
pub fn parse(query: &str) -> Result<Vec<Statement>> {
    let mut parser = Parser::new(query)?;
    let mut statements = vec![];
    loop {
        while parser.take_symbol(';') {}
        if parser.peek(0).is_none() {
            break;
        }
        statements.push(parser.statement()?);
        if !parser.is_at_end() {
            return Err(parser.unexpected());
        }
    }
    if statements.is_empty() {
        statements.push(Statement::Empty);
    }
    Ok(statements)
}

struct Parser<'a> {
    query: &'a str,
    tokens: Vec<(Token, usize)>,
    /// The index of the next token.
    next: usize,
}

/// An entry of a select list.
enum Item {
    Column(String),
    Constant(Constant),
}

impl Parser<'_> {
    fn new(query: &str) -> Result<Parser<'_>> {
        Ok(Parser { query, tokens: tokenize(query)?, next: 0 })
    }

    fn statement(&mut self) -> Result<Statement> {
        let Some(Token::Word(verb)) = self.peek(0).cloned() else { return Err(self.not_sql()) };
        self.next += 1;
        match &*verb {
            "call" => Ok(Statement::Call(self.call()?)),
            "select" => self.select(),
            "listen" => self.listen(),
            "unlisten" if self.take_symbol('*') => Ok(Statement::Unlisten(None)),
            "unlisten" => Ok(Statement::Unlisten(Some(self.name()?))),
            "begin" => {
                self.skip_noise_word();
                Ok(Statement::Begin(self.modes()?))
            }
            "start" if self.take_words("transaction") => Ok(Statement::Begin(self.modes()?)),
            "commit" | "end" => {
                self.skip_noise_word();
                Ok(Statement::Commit)
            }
            "rollback" | "abort" => {
                self.skip_noise_word();
                if !self.take_words("to") {
                    return Ok(Statement::Rollback);
                }
                self.take_words("savepoint");
                Ok(Statement::RollbackTo(self.name()?))
            }
            "savepoint" => Ok(Statement::Savepoint(self.name()?)),
            "release" => {
                self.take_words("savepoint");
                Ok(Statement::Release(self.name()?))
            }
            "set" => self.set(),
            "reset" if self.take_words("all") => Ok(Statement::Reset(None)),
            "reset" => Ok(Statement::Reset(Some(self.setting_name()?))),
            "show" => Ok(Statement::Show(self.setting_name()?)),
            "deallocate" => {
                self.take_words("prepare");
                let name = if self.take_words("all") { None } else { Some(self.name()?) };
                Ok(Statement::Deallocate(name))
            }
            "close" if self.take_words("all") => Ok(Statement::CloseAll),
            "discard" if self.take_words("all") => Ok(Statement::DiscardAll),
            "discard" if self.take_words("plans") => Ok(Statement::Nothing("DISCARD PLANS")),
            "discard" if self.take_words("sequences") => {
                Ok(Statement::Nothing("DISCARD SEQUENCES"))
            }
            "discard" if self.take_words("temp") || self.take_words("temporary") => {
                Ok(Statement::Nothing("DISCARD TEMP"))
            }
            _ => {
                self.next -= 1;
                Err(self.not_sql())
            }
        }
    }

    fn call(&mut self) -> Result<Call> {
        if !self.is_at_call() {
            return Err(self.unexpected().hint(NAME_HINT));
        }
        let component = self.name()?;
        self.expect_symbol('.')?;
        let function = self.name()?;
        self.expect_symbol('(')?;

        let mut arguments = vec![];
        while !self.take_symbol(')') {
            if !arguments.is_empty() {
                self.expect_symbol(',')?;
            }
            let mut name = None;
            if self.peek(1) == Some(&Token::Arrow) {
                name = Some(self.name()?);
                self.next += 1;
            }
            arguments.push(Argument { name, value: self.expression(0)? });
        }
        Ok(Call { component, function, arguments })
    }

    fn expression(&mut self, mut depth: usize) -> Result<Expression> {
        if depth > DEPTH_MAX {
            return Err(SqlError::too_many("levels of nesting", DEPTH_MAX));
        }
        let mut expression = self.operand(depth + 1)?;
        while self.peek(0) == Some(&Token::Cast) {
            depth += 1;
            if depth > DEPTH_MAX {
                return Err(SqlError::too_many("levels of nesting", DEPTH_MAX));
            }
            self.next += 1;
            expression = Expression::Cast(expression.into(), self.input_type()?);
        }
        Ok(expression)
    }

    fn operand(&mut self, depth: usize) -> Result<Expression> {
        if let Some(number) = self.number() {
            return Ok(Expression::Literal(Datum::Number(number)));
        }
        if let Some(text) = self.string() {
            return Ok(Expression::Literal(Datum::Unknown(text)));
        }
        if let Some(&Token::Parameter(number)) = self.peek(0) {
            self.next += 1;
            return Ok(Expression::Parameter(usize::from(number) - 1));
        }
        for (word, datum) in
            [("null", Datum::Null), ("true", Datum::Bool(true)), ("false", Datum::Bool(false))]
        {
            if self.take_words(word) {
                return Ok(Expression::Literal(datum));
            }
        }

        if self.take_symbol('(') {
            let inner = self.expression(depth)?;
            self.expect_symbol(')')?;
            return Ok(inner);
        }
        if self.take_words("cast") {
            self.expect_symbol('(')?;
            let inner = self.expression(depth)?;
            if !self.take_words("as") {
                return Err(self.unexpected());
            }
            let ty = self.input_type()?;
            self.expect_symbol(')')?;
            return Ok(Expression::Cast(inner.into(), ty));
        }
        if self.take_words("array") {
            self.expect_symbol('[')?;
            let mut items = vec![];
            while !self.take_symbol(']') {
                if !items.is_empty() {
                    self.expect_symbol(',')?;
                }
                items.push(self.expression(depth)?);
            }
            return Ok(Expression::Array(items));
        }

        // What remains is a literal with its type in front, such as DATE '2030-01-31'.
        let start = self.next;
        if let Some(ty) = self.scalar_type()
            && let Some(text) = self.string()
        {
            let literal = Expression::Literal(Datum::Unknown(text));
            return Ok(Expression::Cast(literal.into(), InputType::Scalar(ty)));
        }
        self.next = start;
        Err(self.unexpected().hint("An argument is a parameter or a literal, optionally cast."))
    }

    fn input_type(&mut self) -> Result<InputType> {
        let Some(ty) = self.scalar_type() else {
            return Err(self.unexpected().hint("The gateway has only the built-in scalar types."));
        };
        if self.peek(0) == Some(&Token::Symbol('(')) {
            let hint = "Omit the length or the precision, which would alter the value.";
            return Err(self.unexpected().hint(hint));
        }
        if self.take_symbol('[') {
            self.expect_symbol(']')?;
            return Ok(InputType::Array(ty));
        }
        Ok(InputType::Scalar(ty))
    }

    fn scalar_type(&mut self) -> Option<PgType> {
        for name in [
            "double precision",
            "character varying",
            "timestamp with time zone",
            "timestamp without time zone",
        ] {
            if self.take_words(name) {
                return PgType::named(name);
            }
        }
        let Token::Word(name) = self.peek(0)? else { return None };
        let ty = PgType::named(name)?;
        self.next += 1;
        Some(ty)
    }

    fn select(&mut self) -> Result<Statement> {
        let statement = if self.take_symbol('*') {
            let (call, alias) = self.source()?;
            Statement::Select(call, Projection::All { alias })
        } else if self.is_at_call() && !self.is_at_words("pg_catalog") {
            let call = self.call()?;
            Statement::Select(call, Projection::Value { alias: self.alias()? })
        } else {
            self.select_list()?
        };
        if self.is_at_end() { Ok(statement) } else { Err(self.not_sql()) }
    }

    fn select_list(&mut self) -> Result<Statement> {
        let mut columns = vec![];
        let mut constants = vec![];
        loop {
            let (item, name) = self.item()?;
            let name = self.alias()?.unwrap_or(name);
            match item {
                Item::Column(column) => columns.push((column, name)),
                Item::Constant(constant) => constants.push((name, constant)),
            }
            if columns.len() + constants.len() > COLUMNS_MAX {
                return Err(SqlError::too_many("columns", COLUMNS_MAX));
            }
            if !self.take_symbol(',') {
                break;
            }
        }

        if columns.is_empty() {
            return Ok(Statement::Constants(constants));
        }
        if !constants.is_empty() {
            return Err(self.not_sql());
        }
        let (call, alias) = self.source()?;
        Ok(Statement::Select(call, Projection::Columns { columns, alias }))
    }

    /// Returns an entry of a select list, and its default name.
    fn item(&mut self) -> Result<(Item, String)> {
        let unnamed = |constant| Ok((Item::Constant(constant), "?column?".into()));
        if let Some(number) = self.number() {
            return unnamed(Constant::Integer(number.parse().map_err(|_| self.not_sql())?));
        }
        if let Some(text) = self.string() {
            return unnamed(Constant::Text(text));
        }
        if self.take_words("true") {
            return unnamed(Constant::Bool(true));
        }

        if self.take_words("pg_catalog") {
            self.expect_symbol('.')?;
        }
        let is_quoted = matches!(self.peek(0), Some(Token::Quoted(_)));
        let name = self.name().map_err(|_| self.not_sql())?;
        let is_function = self.take_symbol('(');
        let constant = match (&*name, is_function) {
            (_, false) if is_quoted => return Ok((Item::Column(name.clone()), name)),
            ("version", true) => Constant::Version,
            ("current_database", true) | ("current_catalog", false) => Constant::Database,
            ("current_schema", _) => Constant::Text("public".into()),
            ("current_user" | "session_user", false) => Constant::User,
            ("pg_backend_pid", true) => Constant::BackendPid,
            ("pg_is_in_recovery", true) => Constant::Bool(false),
            // Pools call this to reset a connection. A session cannot have such locks.
            ("pg_advisory_unlock_all", true) => Constant::Text(String::new()),
            ("current_setting", true) => {
                Constant::Setting(self.string().ok_or_else(|| self.not_sql())?.to_lowercase())
            }
            _ if is_function || KEYWORDS.contains(&&*name) => return Err(self.not_sql()),
            _ => return Ok((Item::Column(name.clone()), name)),
        };
        if is_function && !self.take_symbol(')') {
            return Err(self.not_sql());
        }
        Ok((Item::Constant(constant), name))
    }

    /// Parses a `FROM` clause, and returns its call and alias.
    fn source(&mut self) -> Result<(Call, Option<String>)> {
        if !self.take_words("from") || !self.is_at_call() {
            return Err(self.not_sql());
        }
        Ok((self.call()?, self.alias()?))
    }

    fn alias(&mut self) -> Result<Option<String>> {
        let is_bare_alias = match self.peek(0) {
            Some(Token::Word(word)) => !KEYWORDS.contains(&word.as_str()),
            token => matches!(token, Some(Token::Quoted(_))),
        };
        if self.take_words("as") || is_bare_alias { self.name().map(Some) } else { Ok(None) }
    }

    fn listen(&mut self) -> Result<Statement> {
        let channel = self.name()?;
        if self.take_words("as select") {
            let Statement::Select(call, Projection::All { .. }) = self.select()? else {
                return Err(self.unexpected().hint(LISTEN_HINT));
            };
            return Ok(Statement::Listen { channel, call });
        }

        // Drivers that write the statement themselves take only a name, so it can be the call.
        let parsed = Parser::new(&channel).and_then(|mut parser| {
            let call = parser.call()?;
            if parser.peek(0).is_none() { Ok(call) } else { Err(parser.unexpected()) }
        });
        match parsed {
            Ok(call) => Ok(Statement::Listen { channel, call }),
            Err(error) => {
                let message = format!("channel \"{}\" has no query", excerpt(&channel));
                Err(SqlError::new(code::SYNTAX_ERROR, message)
                    .detail(error.message)
                    .hint(LISTEN_HINT))
            }
        }
    }

    fn set(&mut self) -> Result<Statement> {
        if self.take_words("session characteristics as transaction") {
            return Ok(Statement::SetSessionCharacteristics(self.modes()?));
        }
        let scope = if self.take_words("local") { Scope::Transaction } else { Scope::Session };
        if !self.is_at_words("session authorization") {
            self.take_words("session");
        }
        if self.take_words("transaction") {
            return Ok(Statement::SetTransaction(self.modes()?));
        }

        // A few settings have a syntax of their own, without TO.
        let name =
            if self.take_words("names") { "client_encoding".into() } else { self.setting_name()? };
        let _has_separator = self.take_words("to") || self.take_symbol('=');
        if self.take_words("default") {
            return Ok(Statement::Set { name, value: None, scope });
        }
        let mut parts = vec![];
        while parts.is_empty() || self.take_symbol(',') {
            parts.push(match self.number().or_else(|| self.string()) {
                Some(part) => part,
                None => self.name()?,
            });
        }
        Ok(Statement::Set { name, value: Some(parts.join(", ")), scope })
    }

    fn setting_name(&mut self) -> Result<String> {
        for (words, name) in [
            ("time zone", "timezone"),
            ("transaction isolation level", "transaction_isolation"),
            ("session authorization", "session_authorization"),
        ] {
            if self.take_words(words) {
                return Ok(name.into());
            }
        }
        let mut name = self.name()?;
        if self.take_symbol('.') {
            name = name + "." + &self.name()?;
        }
        Ok(name.to_lowercase())
    }

    fn modes(&mut self) -> Result<Modes> {
        let mut modes = Modes::default();
        loop {
            if self.take_words("isolation level") {
                let level = Isolation::ALL.into_iter().find(|level| self.take_words(level.name()));
                modes.isolation = Some(level.ok_or_else(|| self.unexpected())?);
            } else if self.take_words("read only") {
                modes.is_read_only = Some(true);
            } else if self.take_words("read write") {
                modes.is_read_only = Some(false);
            } else if !self.take_words("deferrable") && !self.take_words("not deferrable") {
                return Ok(modes);
            }
            self.take_symbol(',');
        }
    }

    fn skip_noise_word(&mut self) {
        let _has_word = self.take_words("work") || self.take_words("transaction");
    }

    fn name(&mut self) -> Result<String> {
        let Some(Token::Word(name) | Token::Quoted(name)) = self.peek(0).cloned() else {
            return Err(self.unexpected());
        };
        if name.len() > NAME_BYTES_MAX {
            return Err(SqlError::too_many("bytes in a name", NAME_BYTES_MAX));
        }
        self.next += 1;
        Ok(name)
    }

    fn string(&mut self) -> Option<String> {
        let Token::String(text) = self.peek(0)? else { return None };
        let text = text.clone();
        self.next += 1;
        Some(text)
    }

    fn number(&mut self) -> Option<String> {
        let (number, tokens) = match (self.peek(0)?, self.peek(1)) {
            (Token::Number(digits), _) => (digits.clone(), 1),
            (Token::Symbol('+'), Some(Token::Number(digits))) => (digits.clone(), 2),
            (Token::Symbol('-'), Some(Token::Number(digits))) => (format!("-{digits}"), 2),
            _ => return None,
        };
        self.next += tokens;
        Some(number)
    }

    fn peek(&self, ahead: usize) -> Option<&Token> {
        self.tokens.get(self.next + ahead).map(|(token, _)| token)
    }

    fn is_at_end(&self) -> bool {
        matches!(self.peek(0), None | Some(Token::Symbol(';')))
    }

    /// Returns true if the next tokens are `name.name(`.
    fn is_at_call(&self) -> bool {
        self.peek(1) == Some(&Token::Symbol('.')) && self.peek(3) == Some(&Token::Symbol('('))
    }

    /// Returns true if the next tokens are these keywords, which are separated by spaces.
    fn is_at_words(&self, words: &str) -> bool {
        let mut expected = words.split(' ').enumerate();
        expected.all(
            |(ahead, word)| matches!(self.peek(ahead), Some(Token::Word(next)) if next == word),
        )
    }

    fn take_words(&mut self, words: &str) -> bool {
        let is_found = self.is_at_words(words);
        if is_found {
            self.next += words.split(' ').count();
        }
        is_found
    }

    fn take_symbol(&mut self, symbol: char) -> bool {
        let is_found = self.peek(0) == Some(&Token::Symbol(symbol));
        self.next += usize::from(is_found);
        is_found
    }

    fn expect_symbol(&mut self, symbol: char) -> Result<()> {
        if self.take_symbol(symbol) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn unexpected(&self) -> SqlError {
        let Some((_, start)) = self.tokens.get(self.next) else {
            return syntax_error(
                self.query,
                self.query.len(),
                "syntax error at end of input".into(),
            );
        };
        let end = self.tokens.get(self.next + 1).map_or(self.query.len(), |(_, offset)| *offset);
        let token = excerpt(self.query[*start..end].trim_end());
        syntax_error(self.query, *start, format!("syntax error at or near \"{token}\""))
    }

    fn not_sql(&self) -> SqlError {
        let message = "the gateway only calls functions; it is not a SQL server";
        let error = SqlError::new(code::FEATURE_NOT_SUPPORTED, message).hint(NOT_SQL_HINT);
        SqlError { position: self.unexpected().position, ..error }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Statements that drivers and pools send, and examples of each form of call.
    const ACCEPTED: &str = r#"-- ping
        ;
        CALL bank.transfer($1, 'a''b', -5, idempotency_key => $2::uuid)
        call "my-shop"."by-day"(ARRAY[1, NULL]::int8[], ('5'::int4), DATE '2030-01-31', true)
        CALL a.b(CAST(1 AS double precision), x := E'\n', y => '1'::timestamp with time zone)
        select * from bank.balance($1,$2) as result
        SELECT id, "Name" n FROM shop.orders()
        SELECT bank.balance('ada') AS cents
        select pg_catalog.version(), current_schema(), current_catalog, 1 AS one
        SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;
        SET SESSION AUTHORIZATION DEFAULT; DISCARD SEQUENCES; DISCARD TEMP; DISCARD ALL
        SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED
        SET application_name = 'a'; SET LOCAL TIME ZONE 'UTC'; SET DateStyle TO ISO, MDY
        SHOW TRANSACTION ISOLATION LEVEL
        BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY; SAVEPOINT a; ROLLBACK TO a; RELEASE a; END
        DEALLOCATE pdo_stmt_00000001
        LISTEN "bank.balance('ada')"; LISTEN ada AS SELECT * FROM bank.balance($1)"#;

    #[test]
    fn statements_of_drivers_are_accepted() {
        for query in ACCEPTED.lines() {
            parse(query).unwrap_or_else(|error| panic!("{query}: {error:?}"));
        }
    }

    #[test]
    fn other_sql_is_refused_with_a_pointer_to_aspen_sql() {
        for query in [
            "INSERT INTO account VALUES (1)",
            "SELECT * FROM account",
            "SELECT * FROM shop.orders() WHERE id = 1",
            "SELECT * FROM shop.orders() LIMIT 1",
            "SELECT * FROM shop.orders() AS o ORDER BY id",
            "SELECT DISTINCT id FROM shop.orders()",
            "SELECT id, total FROM shop.orders() o, shop.items()",
            "SELECT count(*) FROM shop.orders()",
            "SELECT 1 FROM shop.orders()",
            "SELECT 1 + 1",
            "(SELECT 1)",
            "CALL a.b(); DROP TABLE account",
        ] {
            let error = parse(query).unwrap_err();
            assert_eq!(error.code, code::FEATURE_NOT_SUPPORTED, "{query}");
            assert!(error.hint.unwrap().contains("`aspen sql`"), "{query}");
        }
    }

    #[test]
    fn malformed_call_has_a_position() {
        for (query, position) in
            [("CALL é.f(1 + 1)", 12), ("CALL f()", 6), ("CALL a.b(1::numeric(3,1))", 20)]
        {
            assert_eq!(parse(query).unwrap_err().position, Some(position), "{query}");
        }
    }

    #[test]
    fn deep_nesting_is_an_error() {
        for repeated in ["(", "ARRAY[", "CAST(", "1::int::"] {
            let query = format!("CALL a.b({}", repeated.repeat(20_000));
            assert!(parse(&query).is_err());
        }
        let casts = format!("CALL a.b(1{})", "::int".repeat(20_000));
        assert_eq!(parse(&casts).unwrap_err().code, code::PROGRAM_LIMIT_EXCEEDED);
    }

    proptest! {
        #![proptest_config(aspen_fuzz::cases(120_000))]

        #[test]
        fn mutated_query_is_parsed_or_refused(
            bytes in aspen_fuzz::mutated(ACCEPTED.lines().map(Vec::from).collect())
        ) {
            let query = String::from_utf8_lossy(&bytes);
            match parse(&query) {
                Err(error) => prop_assert!(error.position <= Some(query.chars().count() + 1)),
                Ok(statements) => {
                    for call in statements.iter().filter_map(Statement::call) {
                        for argument in &call.arguments {
                            let _ = argument.value.evaluate(&[], &mut Default::default());
                        }
                    }
                }
            }
        }
    }
}
