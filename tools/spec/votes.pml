/* Votes that change while nodes come and go: who may lead, what is committed, and whether those who live can form.

   Every step is one event of the protocol, in any order and after any delay. There is no clock. A crash is a node that
   makes no step for a while: what it saved is all it has here. The votes of one candidate are counted in one step; what
   lies between two of them could as well have happened after both. The witness is a voter like the others: a node that
   wins it takes over its log and stands with it, which is here the witness that stands.

   Bounds: VOTERS (4), TERMS (<= 3), LOG entries, the votes at the start (START, a bit for each voter).
   The bad variants are macros; check.py says which, docs/explanation/model.md what came of them. */

#ifndef VOTERS
#define VOTERS 4
#endif
#ifndef START
#define START 7
#endif
#ifndef TERMS
#define TERMS 3
#endif
#ifndef LOG
#define LOG 5
#endif

/* An entry: the votes that count since it (bits 0 to 3), those that count as well while the change is provisional
   (bits 4 to 7, else 0), and its term (bits 8 and 9). */
#define NEW(e) ((e) & 15)
#define OLD(e) (((e) >> 4) & 15)
#define TERM(e) ((e) >> 8)
#define SIZE(m) (((m) & 1) + (((m) >> 1) & 1) + (((m) >> 2) & 1) + (((m) >> 3) & 1))
#define MAJORITY(m, votes) (2 * SIZE((m) & (votes)) > SIZE(votes))
#define QUORUM(m, e) (MAJORITY(m, NEW(e)) || (OLD(e) != 0 && MAJORITY(m, OLD(e))))

#define AT(t, k) entry[(t) * (LOG + 1) + (k)]
#define LAST(n) AT(from[n], length[n])

/* What the leader of a term wrote, entry by entry; any part of it may arrive, late, twice or never. Term 0 is how the
   cluster was made. */
short entry[(TERMS + 1) * (LOG + 1)];
byte written[TERMS + 1], leader_of[TERMS + 1]; /* leader: its number and 1 */
/* Saved state of the voters. A log is the first `length` entries of the leader of term `from`, its last entry's. */
byte term[VOTERS], from[VOTERS], length[VOTERS];
bool voted[VOTERS];
/* Known to nobody but the assertions: the newest committed entry. */
byte committed_from, committed;
bool one_leader_per_term = true, committed_entries_survive = true, nobody_is_stranded = true, not_reached = true;
/* What a step needs while it is made; 0 between steps. */
byte as_new[VOTERS], i, k, v, holders, votes;

/* Whether a log, the first `l` entries of term `f`, has entry `x` of term `t`: one of the same term at the same place. */
#define HAS(f, l, t, x) ((l) >= (x) && TERM(AT(f, x)) == TERM(AT(t, x)))
#define BEHIND(a, b) (from[a] < from[b] || (from[a] == from[b] && length[a] <= length[b]))

inline forget() {
  for (i : 0 .. VOTERS - 1) { as_new[i] = 0 }
  i = 0; k = 0; v = 0; holders = 0; votes = 0
}

inline who_has(t, x) {
  holders = 0;
  for (i : 0 .. VOTERS - 1) {
    if
    :: HAS(from[i], length[i], t, x) -> holders = holders | (1 << i)
    :: else
    fi
  }
}

/* The leader of term t commits what a quorum has, by its newest votes: entries of its own term (Raft 5.4.2). */
inline commit(t) {
  k = written[t];
  do
  :: k == 0 || TERM(AT(t, k)) != t -> break
  :: else ->
    who_has(t, k);
    if
    :: QUORUM(holders, AT(t, written[t])) ->
      if
      :: committed >= k -> committed_entries_survive = HAS(committed_from, committed, t, k)
      :: else ->
        committed_entries_survive = HAS(t, k, committed_from, committed);
        committed_from = t; committed = k
      fi;
      assert(committed_entries_survive);
      break
    :: else -> k--
    fi
  od
}

/* Whoever lives: with a majority of the votes last committed, and the newest committed entry among them, they form. */
inline look_at_survivors() {
  k = committed;
  do
  :: who_has(committed_from, k);
    votes = NEW(AT(committed_from, k));
    if
    :: k == 0 || MAJORITY(holders, votes) -> break
    :: else -> k--
    fi
  od;
  who_has(committed_from, committed);
  for (v : 0 .. VOTERS - 1) {
    as_new[v] = 0;
    for (i : 0 .. VOTERS - 1) {
      if
      :: BEHIND(i, v) -> as_new[v] = as_new[v] | (1 << i)
      :: else
      fi
    }
  }
  for (k : 1 .. (1 << VOTERS) - 1) {
    if
    :: MAJORITY(k, votes) && (holders & k) != 0 ->
      nobody_is_stranded = false;
      for (v : 0 .. VOTERS - 1) {
        nobody_is_stranded = nobody_is_stranded || ((k >> v) & 1 && QUORUM(k & as_new[v], LAST(v)))
      }
      assert(nobody_is_stranded)
    :: else
    fi
  }
  forget()
}

/* The leader n writes an entry of its term. */
inline append(n, e) {
  AT(term[n], written[term[n]] + 1) = (e) | (term[n] << 8);
  written[term[n]]++;
  from[n] = term[n]; length[n] = written[term[n]];
  commit(term[n]);
  look_at_survivors()
}

#define LEADS(n) (leader_of[term[n]] == n + 1)
#define SETTLED(n) (OLD(LAST(n)) == 0)
/* A leader plans when everything it has is committed, some of it in its own term. */
#ifdef CHANGE_BEFORE_OWN_TERM
#define PLANS(n) (LEADS(n) && written[term[n]] < LOG)
#else
#define PLANS(n) (LEADS(n) && written[term[n]] < LOG && committed_from == term[n] && committed == written[term[n]])
#endif

/* Voters are alike, and so are those without a vote: one of each may lead first, in term 1. */
#define FIRST(n, t) (t == 1 && (n == 0 || n == VOTERS - 1))

init {
  byte n, m, t;
  d_step {
    for (t : 0 .. TERMS) { AT(t, 0) = START }
    t = 0
  }
  do
  /* --- an election: n and the voters m, not one too many, as one more vote makes nothing possible ---------------- */
  :: atomic { select (n : 0 .. VOTERS - 1); select (t : 1 .. TERMS); select (m : 1 .. (1 << VOTERS) - 1);
    if
    :: d_step { t > term[n] && ((m >> n) & 1) && length[n] < LOG && QUORUM(m, LAST(n)) && (leader_of[1] || FIRST(n, t)) ->
      k = 1; /* whether all of them can vote for n, and each is needed */
      for (i : 0 .. VOTERS - 1) {
        k = k && (!((m >> i) & 1) || ((term[i] < t || (term[i] == t && !voted[i])) && BEHIND(i, n)));
        k = k && (!((m >> i) & 1) || i == n || !QUORUM(m & ~(1 << i), LAST(n)))
      }
      if
      :: k ->
        for (i : 0 .. VOTERS - 1) {
          if
          :: (m >> i) & 1 -> term[i] = t; voted[i] = true
          :: else
          fi
        }
        one_leader_per_term = (leader_of[t] == 0);
        assert(one_leader_per_term);
        committed_entries_survive = HAS(from[n], length[n], committed_from, committed);
        assert(committed_entries_survive);
        leader_of[t] = n + 1;
        for (k : 1 .. length[n]) { AT(t, k) = AT(from[n], k) }
        written[t] = length[n];
        append(n, LAST(n) & 255) /* nothing new, but of its own term */
      :: else -> forget()
      fi }
    :: else
    fi; n = 0; m = 0; t = 0 }
  /* --- the log: the next entry that the leader of term t wrote and n lacks ------------------------------------- */
  :: atomic { select (n : 0 .. VOTERS - 1); select (t : 1 .. TERMS);
    if
    :: d_step { t >= term[n] && leader_of[t] != 0 && leader_of[t] != n + 1 && !HAS(from[n], length[n], t, written[t]) ->
      if
      :: t > term[n] -> term[n] = t; voted[n] = false
      :: else
      fi;
      k = 1;
      do
      :: HAS(from[n], length[n], t, k) -> k++
      :: else -> break
      od;
      from[n] = TERM(AT(t, k)); length[n] = k;
      commit(t);
      look_at_survivors() }
    :: else
    fi; n = 0; t = 0 }
  /* --- votes: a change, and its end ---------------------------------------------------------------------------- */
  :: atomic { select (n : 0 .. VOTERS - 1); select (m : 0 .. VOTERS - 1);
    if
    :: d_step { PLANS(n) && SETTLED(n) && (NEW(LAST(n)) ^ (1 << m)) != 0 ->
#ifdef AT_ONCE
      append(n, NEW(LAST(n)) ^ (1 << m))
#else
      append(n, (NEW(LAST(n)) ^ (1 << m)) | (NEW(LAST(n)) << 4))
#endif
      }
    :: else
    fi; n = 0; m = 0 }
  :: atomic { select (n : 0 .. VOTERS - 1);
    if
    :: d_step { PLANS(n) && !SETTLED(n) ->
      who_has(term[n], written[term[n]]);
#ifdef CONCLUDED_EARLY
      holders = 15;
#endif
      if
      :: MAJORITY(holders, NEW(LAST(n))) ->
#ifdef REACH_CONCLUDED
        not_reached = (term[n] < TERMS || NEW(LAST(n)) == START);
        assert(not_reached);
#endif
        append(n, NEW(LAST(n)))
      :: else -> forget()
      fi }
    :: else
    fi; n = 0 }
  :: atomic { select (n : 0 .. VOTERS - 1);
    if
    :: d_step { PLANS(n) && !SETTLED(n) -> /* too few of the new votes answer: turned back */
      append(n, OLD(LAST(n)) | (NEW(LAST(n)) << 4)) }
    :: else
    fi; n = 0 }
#ifdef NEXT_BEFORE_CONCLUDED
  :: atomic { select (n : 0 .. VOTERS - 1); select (m : 0 .. VOTERS - 1);
    if
    :: d_step { PLANS(n) && !SETTLED(n) && (NEW(LAST(n)) ^ (1 << m)) != 0 ->
      append(n, (NEW(LAST(n)) ^ (1 << m)) | (NEW(LAST(n)) << 4)) }
    :: else
    fi; n = 0; m = 0 }
#endif
  od
}
