//! [`Generator`]: makes random queries from `grammar.txt`, which describes its own notation.

use std::collections::BTreeMap;

/// A rule that is nested in itself this many times takes its first alternative.
const RECURSION_MAX: usize = 2;

pub struct Generator {
    rules: BTreeMap<&'static str, Vec<&'static str>>,
    /// The rules that are being expanded, from the outermost.
    stack: Vec<String>,
    state: u64,
}

impl Generator {
    pub fn new(seed: u64) -> Generator {
        let mut rules = BTreeMap::<_, Vec<_>>::new();
        let mut name = "";
        for mut line in include_str!("grammar.txt").lines() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if !line.starts_with(' ') {
                (name, line) = line.split_once(':').unwrap();
            }
            let alternatives = line.split(" | ").map(str::trim).filter(|text| !text.is_empty());
            rules.entry(name).or_default().extend(alternatives);
        }
        Generator { rules, stack: vec![], state: seed }
    }

    pub fn query(&mut self) -> String {
        self.expand("query", BTreeMap::new())
    }

    fn expand(&mut self, rule: &str, mut variables: BTreeMap<String, String>) -> String {
        let random = self.random() as usize;
        let alternatives = self.rules.get(rule).unwrap_or_else(|| panic!("no rule {rule}"));
        let depth = self.stack.iter().filter(|outer| *outer == rule).count();
        let choice = if depth < RECURSION_MAX { random % alternatives.len() } else { 0 };
        let mut rest = alternatives[choice];

        self.stack.push(rule.into());
        let mut text = String::new();
        while let Some((before, after)) = rest.split_once('{') {
            let (inside, after) = after.split_once('}').unwrap();
            text += &substitute(before, &variables);
            rest = after;

            let inside = substitute(inside, &variables);
            if let Some((name, value)) = inside.split_once('=') {
                variables.insert(format!("${name}"), value.into());
            } else if let Some((name, rule)) = inside.split_once(':') {
                let value = self.expand(rule, variables.clone());
                variables.insert(format!("${name}"), value);
            } else {
                text += &self.expand(&inside, variables.clone());
            }
        }
        self.stack.pop();
        text + &substitute(rest, &variables)
    }

    /// SplitMix64 (Steele, Lea and Flood, 2014).
    fn random(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ self.state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }
}

fn substitute(text: &str, variables: &BTreeMap<String, String>) -> String {
    variables.iter().fold(text.into(), |text, (name, value)| text.replace(name, value))
}
