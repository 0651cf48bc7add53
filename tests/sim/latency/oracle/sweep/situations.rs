//! The situations of the sweep. Region 0 is that of the nodes, and region 1 is 30 ms away.

pub const ROUND_TRIPS_MS: [f64; 2] = [0.5, 30.0];
pub const MEAN_MS: f64 = 50.0;

#[derive(Clone, Copy)]
pub struct Machine {
    pub region: usize,
    /// Its service time as a multiple of the request's, outside and during an episode.
    pub factors: [f64; 2],
    /// It joins after a third of the run, is five times as slow at first, and warm after 60 requests.
    pub is_new: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Workers {
    Plenty,
    /// Enough for a load of 70 % in the near region, and at least one.
    Tight,
    /// The same, and the first target has only a quarter as many.
    FirstIsSmall,
}

#[derive(Clone)]
pub struct Situation {
    pub name: String,
    pub machines: Vec<Machine>,
    pub workers: Workers,
    /// The standard deviation of the logarithm of the service times.
    pub sigma: f64,
    /// The share of other requests, and their duration as a multiple of the usual one.
    pub others: (f64, f64),
    /// How many rules share the targets. Each has the full rate, and a mean of its own.
    pub rules: usize,
    /// The rate of one more rule, whose requests are not measured.
    pub busy_rule: f64,
    /// Whether the node knows its own region. If so, it assumes that the other one is far.
    pub has_hints: bool,
    /// If set, only the first 20 requests of fresh nodes count. They get priors if it is true.
    pub fresh: Option<bool>,
}

impl Situation {
    /// Local targets with these factors, and two ordinary targets in the other region.
    fn new(name: &str, local: &[[f64; 2]]) -> Situation {
        let machine = |region, factors| Machine { region, factors, is_new: false };
        let local = local.iter().map(|factors| machine(0, *factors));
        Situation {
            name: name.to_string(),
            machines: local.chain([machine(1, [1.0; 2]); 2]).collect(),
            workers: Workers::Plenty,
            sigma: 0.3,
            others: (0.0, 1.0),
            rules: 1,
            busy_rule: 0.0,
            has_hints: true,
            fresh: None,
        }
    }

    fn one_of(name: &str, count: usize, factors: [f64; 2]) -> Situation {
        let mut local = vec![[1.0; 2]; count];
        local[0] = factors;
        Situation::new(name, &local)
    }

    /// The number of workers of each target, for this many requests a second in total.
    pub fn workers_for(&self, rate: f64) -> impl Iterator<Item = usize> {
        let near = self.machines.iter().filter(|it| it.region == 0);
        let speed: f64 = near.map(|it| 1.0 / it.factors[0]).sum();
        let needed = rate * MEAN_MS / 1e3 / 0.7;
        let beside_small = needed / (speed - 0.75 / self.machines[0].factors[0]);

        (0..self.machines.len()).map(move |at| {
            let workers = match self.workers {
                Workers::Plenty => 1e6,
                Workers::Tight => needed / speed,
                Workers::FirstIsSmall if at == 0 => beside_small / 4.0,
                Workers::FirstIsSmall => beside_small,
            };
            workers.ceil() as usize
        })
    }

    pub fn has_episodes(&self) -> bool {
        self.machines.iter().any(|it| it.factors[0] != it.factors[1])
    }
}

pub fn named(name: &str) -> Situation {
    all().into_iter().find(|it| it.name == name).expect("the situation exists")
}

pub fn all() -> Vec<Situation> {
    let equal = |name| Situation::one_of(name, 4, [1.0; 2]);
    let slow = |name| Situation::one_of(name, 4, [5.0; 2]);
    let mixed = |name| Situation::new(name, &[1.0, 1.0, 1.5, 1.5, 3.0, 3.0].map(|it| [it; 2]));
    let (reports, files) = ((0.1, 30.0), (0.7, 0.05));

    let mut all = vec![
        equal("equal"),
        Situation { sigma: 1.0, ..equal("equal-noisy") },
        Situation { others: reports, ..equal("equal-reports") },
        Situation { others: files, ..equal("equal-files") },
        Situation { workers: Workers::Tight, ..equal("equal-tight") },
        Situation { has_hints: false, ..equal("equal-no-hints") },
    ];
    for count in [2, 4, 16] {
        for factor in [2.0, 5.0, 50.0] {
            all.push(Situation::one_of(&format!("1of{count}-{factor}x"), count, [factor; 2]));
            all.push(Situation::one_of(
                &format!("1of{count}-{factor}x-10min"),
                count,
                [1.0, factor],
            ));
        }
    }

    let mut cold = Situation::new("cold", &[[1.0; 2], [1.0; 2], [0.5; 2], [0.5; 2]]);
    cold.machines[2..4].iter_mut().for_each(|it| it.is_new = true);
    let small = Situation::new("small-fast", &[[0.3; 2], [1.0; 2], [1.0; 2], [1.0; 2]]);
    all.extend([
        Situation { sigma: 1.0, ..slow("slow-noisy") },
        Situation { others: reports, ..slow("slow-reports") },
        Situation { others: files, ..slow("slow-files") },
        Situation { workers: Workers::Tight, ..slow("slow-tight") },
        mixed("mixed"),
        Situation { workers: Workers::Tight, ..mixed("mixed-tight") },
        Situation { workers: Workers::FirstIsSmall, ..small },
        Situation::new("best-recovers", &[[1.0, 10.0], [3.0; 2]]),
        Situation::new("region-5x", &[[5.0; 2]; 2]),
        Situation::new("region-5x-10min", &[[1.0, 5.0]; 2]),
        cold,
        Situation { rules: 30, ..slow("30-rules") },
        Situation { rules: 30, busy_rule: 5.0, ..slow("30-rules-busy") },
        Situation { rules: 30, ..Situation::new("30-rules-region", &[[5.0; 2]; 2]) },
        Situation {
            rules: 30,
            busy_rule: 5.0,
            ..Situation::new("30-rules-region-busy", &[[5.0; 2]; 2])
        },
        Situation { fresh: Some(false), ..slow("fresh") },
        Situation { fresh: Some(true), ..slow("fresh-priors") },
    ]);
    all
}
