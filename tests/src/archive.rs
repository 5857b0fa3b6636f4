//! Generates a journal and its log as a node would write them, but much faster than real calls.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use cmtp_codec::journal::{Commit, EncryptionKeys, HEADER, Hidden, Record, header, redacted};
use cmtp_codec::log::{Checkpoint, Levels, NoteKind, NoteSigner, Tile, log_origin};
use cmtp_codec::mesh::PeerSeal;
use cmtp_codec::session::Random;
use cmtp_codec::team::{Change, TeamEntry};
use cmtp_codec::{
    Chain, Digest, Entry, Field, KeyList, Layer, Link, ListedKey, Mark, PublicKey, Receipt,
    RedactedLayer, Salt, Signature, SigningKey,
};
use cmtp_spec::{
    EntryFlags, EntryType, FieldIndex, JournalMode, KeyUse, LayerFlags, Opcode, Status, Step,
};

/// Parameters of the journal to generate.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Approximate number of entries.
    pub entries: u64,
    /// Minimum number of entries per file. A file ends with a complete commit.
    pub file_entries: u64,
    /// Maximum number of entries per commit.
    pub commit_entries: u64,
    /// Whether to generate an archive with separate keys instead of a node's data directory.
    pub is_archive: bool,
}

/// A journal and a log in a directory.
#[derive(Debug)]
pub struct Archive {
    /// The directory.
    pub folder: PathBuf,
    /// Path of the record keys, if this is an archive.
    pub keys: PathBuf,
    /// The node's root key.
    pub node: PublicKey,
    /// The first index of each file.
    pub files: Vec<u64>,
    /// Total number of entries.
    pub entries: u64,
}

/// A simulated node that writes a journal without receiving requests.
pub struct Maker {
    folder: PathBuf,
    plan: Plan,
    node: SigningKey,
    /// The layer key, which is the root key until [`Maker::seal_with`].
    sealer: SigningKey,
    log_seed: [u8; 32],
    log_number: u32,
    list: KeyList,
    caller: SigningKey,
    service: SigningKey,
    origin: String,
    /// Microseconds since 1970.
    pub time: u64,
    next: u64,
    serial: u64,
    last: Entry,
    last_commit: Option<Commit>,
    pieces: Vec<Record>,
    files: BTreeMap<u64, Option<Files>>,
    keys: Option<BufWriter<File>>,
    levels: Levels,
    bundle: Vec<u8>,
}

/// The content of an admit layer, including its policy decision.
#[derive(Clone, Copy, Debug)]
pub struct AdmitDecision<'a> {
    /// The requested target.
    pub target: &'static str,
    /// 200, or the status that the admit layer rejects with.
    pub status: Status,
    /// The digest of the policies.
    pub digest: Digest,
    /// The field `policies`.
    pub named: Option<&'a str>,
    /// The result of resolving the target, if it is a name.
    pub name: Option<&'a str>,
}

struct Files {
    records: BufWriter<File>,
    entries: BufWriter<File>,
    keys: Option<BufWriter<File>>,
}

impl Archive {
    /// Generates an archive in `folder`.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn make(folder: &Path, plan: Plan) -> Self {
        let mut maker = Maker::new(folder, plan);
        while maker.next_index() < plan.entries {
            maker.message();
        }
        maker.finish()
    }
}

impl Maker {
    /// Starts a journal with a node's initial notes.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn new(folder: &Path, plan: Plan) -> Self {
        Self::with_seeds(folder, plan, [[1; 32], [2; 32]])
    }

    /// Like [`Maker::new`], with these seeds for the root key and the log key.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn with_seeds(folder: &Path, plan: Plan, [node, log_seed]: [[u8; 32]; 2]) -> Self {
        let key = |seed| SigningKey::from_seed(&seed).expect("any 32 bytes are a seed");
        let sealer = key(node);
        let (node, log) = (key(node), key(log_seed));
        let origin = log_origin(&node.public(), 0);
        let listed =
            |(key_use, key)| ListedKey { key_use, key, not_before: 0, not_after: KeyList::NO_END };
        let listed = [(KeyUse::LAYER, node.public()), (KeyUse::LOG, log.public())].map(listed);
        let list = KeyList::sign(&node, 1, listed.to_vec());
        fs::create_dir_all(folder.join("journal")).expect("a folder is made");
        fs::create_dir_all(folder.join("log/0")).expect("a folder is made");
        let keys = plan.is_archive.then(|| {
            fs::write(folder.join("key-list"), list.to_bytes()).expect("a file is written");
            let mut keys = create(&keys_path(folder));
            keys.write_all(&header(&node.public(), 0)).expect("a file is written");
            keys
        });
        let mut maker = Self {
            folder: folder.to_owned(),
            plan,
            node,
            sealer,
            log_seed,
            log_number: 0,
            list,
            caller: key([3; 32]),
            service: key([4; 32]),
            origin,
            time: 1_790_000_000_000_000,
            next: 0,
            serial: 0,
            last: Self::entry(EntryType::OPENED),
            last_commit: None,
            pieces: Vec::new(),
            files: BTreeMap::new(),
            keys,
            levels: Levels::default(),
            bundle: Vec::new(),
        };
        maker.note(EntryType::OPENED, maker.origin.clone().as_bytes());
        maker.note(EntryType::KEYS, &maker.list.to_bytes());
        maker.note(EntryType::CONFIG, b"bus = \"embedded\"\n");
        maker
    }

    /// The index of the next entry.
    pub fn next_index(&self) -> u64 {
        self.next + self.pieces.len() as u64
    }

    /// The node's key.
    pub const fn node(&self) -> &SigningKey {
        &self.node
    }

    /// The node's key list.
    pub const fn key_list(&self) -> &KeyList {
        &self.list
    }

    /// Signs all further commits with `key`.
    pub fn seal_with(&mut self, key: SigningKey) {
        self.commit();
        self.sealer = key;
    }

    /// Commits the pending entries, and returns the tree of all entries.
    pub fn mark(&mut self) -> Mark {
        self.commit();
        Mark { size: self.next, root: self.levels.root() }
    }

    /// Adds the next message in a mix of reads, rejections, writes with their intents, and streams.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn message(&mut self) {
        self.serial += 1;
        match self.serial % 16 {
            0 | 8 => self.write(true),
            1 => self.read(Status::NOT_FOUND),
            2 => self.stream(),
            _ => self.read(Status::OK),
        }
    }

    /// Adds a read.
    pub fn read(&mut self, status: Status) {
        let mut message = Begun::new(self, "0xS:echo");
        message.layer(self, Step::ADMIT, Status::NONE);
        message.layer(self, Step::SERVE, status);
        let entry_type =
            if status >= Status::BAD_REQUEST { EntryType::REFUSAL } else { EntryType::EXCHANGE };
        message.piece(self, entry_type);
    }

    /// Adds a message with this admission decision.
    pub fn add_decision(&mut self, decision: &AdmitDecision<'_>) {
        self.serial += 1;
        let mut message = Begun::new(self, decision.target);
        let refuses = decision.status >= Status::BAD_REQUEST;
        let mut fields = vec![Field::digest(FieldIndex::POLICY_DIGEST, decision.digest)];
        fields.extend(
            decision.named.map(|named| Field::bytes(FieldIndex::POLICIES, named.to_owned())),
        );
        let status = if refuses { decision.status } else { Status::NONE };
        message.layer_with(self, Step::ADMIT, status, fields);
        if let Some(name) = decision.name {
            let resolved = Field::bytes(FieldIndex::RESOLVED, name.to_owned());
            message.layer_with(self, Step::RESOLVE, Status::NONE, vec![resolved]);
        }
        if refuses {
            return message.piece(self, EntryType::REFUSAL);
        }
        message.layer(self, Step::SERVE, decision.status);
        message.piece(self, EntryType::EXCHANGE);
    }

    /// Adds a `team` entry about the caller, and lets `seconds` pass.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn change_team(&mut self, change: Change, seconds: u64) {
        let entry =
            TeamEntry { salt: Random([0; 32]), time: self.time, key: self.caller.public(), change };
        self.note(EntryType::TEAM, &serde_json::to_vec(&entry).expect("an entry serializes"));
        self.wait(seconds);
    }

    /// Lets `seconds` pass.
    pub const fn wait(&mut self, seconds: u64) {
        self.time += seconds * 1_000_000;
    }

    /// Adds a read that is journalled late. After each delay in `later`, in microseconds, another
    /// message is committed first.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn read_later(&mut self, status: Status, later: &[u64]) {
        let mut message = Begun::new(self, "0xS:echo");
        message.layer(self, Step::ADMIT, Status::NONE);
        message.layer(self, Step::SERVE, status);
        for span in later {
            let before = self.time;
            self.time += span;
            self.serial += 1;
            self.read(Status::OK);
            // Without a span, the commit gets the time of the one before it.
            if *span == 0 {
                self.time = before - COMMIT_TIME;
            }
            self.commit();
        }
        message.piece(self, EntryType::EXCHANGE);
    }

    /// Adds a read whose layers are dated `ahead` microseconds after its entry.
    pub fn read_ahead(&mut self, ahead: u64) {
        let mut message = Begun::new(self, "0xS:echo");
        self.time += ahead;
        message.layer(self, Step::ADMIT, Status::NONE);
        message.layer(self, Step::SERVE, Status::OK);
        self.time -= ahead;
        message.piece(self, EntryType::EXCHANGE);
    }

    /// Adds a read that was served without an admit layer.
    pub fn read_unadmitted(&mut self) {
        let mut message = Begun::new(self, "0xS:echo");
        message.layer(self, Step::SERVE, Status::OK);
        message.piece(self, EntryType::EXCHANGE);
    }

    /// The entry that was added last; its time is that of its commit.
    pub const fn last_entry(&self) -> Entry {
        self.last
    }

    /// Adds a write. With `ends`, also adds its outcome.
    pub fn write(&mut self, ends: bool) {
        let mut message = Begun::new(self, "0xSW:orders");
        message.layer(self, Step::ADMIT, Status::NONE);
        message.layer(self, Step::DISPATCH, Status::NONE);
        message.piece(self, EntryType::INTENT);
        if ends {
            message.layer(self, Step::SERVE, Status::OK);
            message.layer(self, Step::COMMIT, Status::NONE);
            message.piece(self, EntryType::OUTCOME);
        }
    }

    /// Adds a write of `value` to a new State key.
    pub fn keep(&mut self, key: &str, value: &[u8]) {
        self.serial += 1;
        let mut message = Begun::with_body(self, &format!("0xSW:{key}"), Some(value));
        message.layer(self, Step::ADMIT, Status::NONE);
        let version = Field::number(FieldIndex::STATE_VERSION, 1);
        message.layer_with(self, Step::SERVE, Status::OK, vec![version]);
        message.layer(self, Step::COMMIT, Status::NONE);
        message.piece(self, EntryType::OUTCOME);
    }

    /// Returns an origin for [`Maker::outcome`], with a new message id.
    pub fn origin(&mut self, target: &str) -> Layer {
        self.serial += 1;
        origin(self, target)
    }

    /// Returns a layer of the node for [`Maker::outcome`].
    pub fn layer(&self, step: Step) -> Layer {
        Layer::new(step, self.sealer.public(), self.time, Salt([5; 16]))
    }

    /// Commits a successful write, after an entry `changes` with this content if there is one.
    ///
    /// The caller signs `origin`. The node's `layers` follow it, and then a commit layer.
    ///
    /// # Panics
    /// If a layer is invalid, or a file can't be written.
    pub fn outcome(&mut self, origin: Layer, layers: Vec<Layer>, changes: Option<&[u8]>) {
        self.commit();
        if let Some(changes) = changes {
            let entry = Entry { seal: Digest::of(changes), ..Self::entry(EntryType::CHANGES) };
            self.push(entry, None, &[], changes);
        }
        let mut message = Begun::with_origin(self, origin);
        layers.into_iter().for_each(|layer| message.append(layer));
        message.layer(self, Step::COMMIT, Status::NONE);
        message.piece(self, EntryType::OUTCOME);
        self.commit();
    }

    /// Commits a piece of a message whose layers so far are `layers`, and returns its seal.
    ///
    /// `entry` gives the type, opcode and flags. `earlier` is the receipt of the message's only
    /// earlier piece, with the number of its layers.
    ///
    /// # Panics
    /// If a layer is invalid, or a file can't be written.
    pub fn commit_piece(
        &mut self,
        layers: &[Layer],
        entry: Entry,
        earlier: Option<(&Receipt, usize)>,
    ) -> PeerSeal {
        let (mut chain, mut content, mut cores) = (Chain::EMPTY, BytesMut::new(), BytesMut::new());
        for (number, layer) in layers.iter().enumerate() {
            chain.push_layer(layer).expect("a good layer");
            if earlier.is_none_or(|(_, count)| number >= count) {
                layer.encode(&mut content);
                redacted(&chain, &Link::Layer(layer.clone())).encode(&mut cores);
            }
        }
        let key = self.sealer.public();
        let entry = Entry {
            status: layers.iter().map(|it| it.status).rfind(|it| it.0 != 0).unwrap_or(Status::NONE),
            layers: chain.length(),
            message_id: layers[0].fixed(FieldIndex::MESSAGE_ID).expect("an id"),
            seal: if entry.ends_message() { chain.seal(&key) } else { chain.head() },
            ..entry
        };
        self.commit();
        // The serial number decides the journal mode, and this piece needs `wal`.
        let serial = std::mem::take(&mut self.serial);
        self.push(entry, earlier.and_then(|(receipt, _)| receipt.index()), &cores, &content);
        self.commit();
        self.serial = serial;
        let receipt = self.last_commit.as_ref().and_then(|it| it.receipt(&self.origin, 0));
        PeerSeal {
            key,
            hash: entry.seal,
            receipt: receipt.expect("a commit"),
            keys: self.list.clone(),
        }
    }

    /// Adds a streamed response.
    pub fn stream(&mut self) {
        let mut message = Begun::new(self, "0xS:clock");
        message.layer(self, Step::ADMIT, Status::NONE);
        message.layer(self, Step::SERVE, Status::OK);
        message.layer(self, Step::SEGMENT, Status::NONE);
        message.piece(self, EntryType::SEGMENT);
        message.flagged(self, Step::SEGMENT, Status::NONE, LayerFlags::COMPLETE);
        message.piece(self, EntryType::EXCHANGE);
    }

    /// Adds a note from the node itself.
    pub fn note(&mut self, entry_type: EntryType, content: &[u8]) {
        let seal = Digest::of(content);
        let entry = Entry { seal, ..Self::entry(entry_type) };
        self.add(entry, None, &[], content);
        self.commit();
    }

    /// Declares a restore: opens log `number`, which cites the checkpoint with the text `cited`.
    pub fn open_log(&mut self, number: u32, cited: &str) {
        self.commit();
        self.log_number = number;
        self.origin = log_origin(&self.node.public(), number);
        let seal = Digest::of(cited.as_bytes());
        let entry = Entry { seal, layers: number, ..Self::entry(EntryType::OPENED) };
        self.push(entry, None, &[], cited.as_bytes());
        self.commit();
    }

    /// Adds an arbitrary entry, such as an erasure record.
    pub fn entry_of(&mut self, entry: Entry) {
        self.add(entry, None, &[], &[]);
    }

    /// Returns a blank entry of this type.
    pub const fn entry(entry_type: EntryType) -> Entry {
        Entry {
            entry_type,
            opcode: Opcode(0),
            flags: EntryFlags(0),
            status: Status::NONE,
            layers: 0,
            time: 0,
            message_id: [0; 16],
            seal: Digest::ZERO,
        }
    }

    /// Closes the last file and signs the checkpoint.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn finish(mut self) -> Archive {
        self.commit();
        let log = self.folder.join("log/0");
        for (tile, hashes) in self.levels.partial() {
            write_tile(&log, &tile.path(), hashes.iter().flat_map(|hash| hash.0).collect());
        }
        if !self.bundle.is_empty() {
            let tile = Tile::of_leaf(self.next.saturating_sub(1), self.next);
            write_tile(&log, &tile.bundle_path(), std::mem::take(&mut self.bundle));
        }
        let (origin, size, root) = (self.origin.clone(), self.next, self.levels.root());
        let key = SigningKey::from_seed(&self.log_seed).expect("any 32 bytes are a seed");
        let signer = NoteSigner::new(&origin, NoteKind::Ed25519, key).expect("a good name");
        let checkpoint = Checkpoint { origin, size, root }.sign(&signer);
        fs::write(log.join("checkpoint"), checkpoint.note()).expect("a file is written");
        fs::rename(&log, log.with_file_name(self.log_number.to_string())).expect("it is renamed");
        let files = self.files.keys().copied().collect();
        std::mem::take(&mut self.files).into_values().flatten().for_each(Files::finish);
        if let Some(mut keys) = self.keys.take() {
            keys.flush().expect("a file is written");
        }
        let keys = keys_path(&self.folder);
        Archive { folder: self.folder, keys, node: self.node.public(), files, entries: size }
    }

    /// Commits the pending entries.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn commit(&mut self) {
        if self.pieces.is_empty() {
            return;
        }
        self.time += COMMIT_TIME;
        let is_note = self.pieces.iter().any(|piece| piece.entry.layers == 0);
        self.write_commit(self.serial % 5 == 4 && !is_note);
    }

    /// Commits a summary in mode `async`, as a node does, and `copies` more of that commit.
    ///
    /// # Panics
    /// If a file can't be written.
    pub fn summary(&mut self, copies: u8) {
        self.commit();
        self.time += COMMIT_TIME;
        let content = b"no-token 1\n";
        let entry = Entry { seal: Digest::of(content), ..Self::entry(EntryType::SUMMARY) };
        for _ in 0..=copies {
            self.push(entry, None, &[], content);
            self.write_commit(true);
        }
    }

    fn write_commit(&mut self, is_async: bool) {
        let mut commit = Commit {
            first: self.next,
            durable: 0,
            mode: if is_async { JournalMode::ASYNC } else { JournalMode::WAL },
            merge_delay: 10,
            time: self.time,
            signature: Signature([0; 64]),
            pieces: std::mem::take(&mut self.pieces),
        };
        for piece in &mut commit.pieces {
            piece.entry.time = self.time;
            piece.entry.flags.0 |= if is_async { EntryFlags::ASYNC.0 } else { 0 };
        }
        commit.sign(&self.origin, &self.sealer);
        let begins = self
            .files
            .last_key_value()
            .is_none_or(|(first, _)| self.next - first >= self.plan.file_entries);
        if begins {
            let files = Files::create(&self.folder, &self.node.public(), self.next, self.plan);
            // Close files that are no longer needed.
            if let Some(files) = self.files.last_entry().and_then(|mut last| last.get_mut().take())
            {
                files.finish();
            }
            self.files.insert(self.next, Some(files));
        }
        let mut record = Vec::new();
        commit.encode_record(&mut record);
        let (_, files) = self.files.iter_mut().next_back().expect("a file was begun");
        let files = files.as_mut().expect("the last one is open");
        files.records.write_all(&record).expect("a file is written");
        for piece in &commit.pieces {
            let keys = files.keys.as_mut().or(self.keys.as_mut()).expect("keys go somewhere");
            keys.write_all(&piece.hidden.keys.0).expect("a file is written");
            let entry = piece.entry.to_bytes();
            files.entries.write_all(&entry).expect("a file is written");
            self.bundle.extend_from_slice(&68_u16.to_be_bytes());
            self.bundle.extend_from_slice(&entry);
            let (log, bundle) = (self.folder.join("log/0"), &mut self.bundle);
            self.levels.push(piece.entry.leaf(), |tile, hashes| {
                write_tile(&log, &tile.path(), hashes.iter().flat_map(|hash| hash.0).collect());
                if tile.level == 0 {
                    write_tile(&log, &tile.bundle_path(), std::mem::take(bundle));
                }
            });
        }
        self.next += commit.pieces.len() as u64;
        self.last_commit = Some(commit);
    }

    /// Encrypts a piece and returns its index. Commits once enough pieces are pending.
    fn add(&mut self, entry: Entry, begin: Option<u64>, cores: &[u8], content: &[u8]) -> u64 {
        let index = self.push(entry, begin, cores, content);
        // Vary the commit size.
        if self.pieces.len() as u64 > self.serial * 7 % self.plan.commit_entries {
            self.commit();
        }
        index
    }

    fn push(&mut self, entry: Entry, begin: Option<u64>, cores: &[u8], content: &[u8]) -> u64 {
        let index = self.next_index();
        self.last = entry;
        let mut keys = [0; EncryptionKeys::LENGTH];
        keys[..8].copy_from_slice(&(index + 1).to_be_bytes());
        keys[32..40].copy_from_slice(&(index + 1).to_be_bytes());
        let hidden = Hidden::hide(EncryptionKeys(keys), cores, content, &entry.seal);
        let hidden = hidden.expect("a short text");
        self.pieces.push(Record { entry, begin: begin.unwrap_or(index), hidden });
        index
    }
}

/// A message under construction.
struct Begun {
    chain: Chain,
    target: String,
    id: [u8; 16],
    begin: Option<u64>,
    status: Status,
    content: BytesMut,
    cores: BytesMut,
}

impl Begun {
    fn new(maker: &Maker, target: &str) -> Self {
        Self::with_body(maker, target, None)
    }

    fn with_body(maker: &Maker, target: &str, body: Option<&[u8]>) -> Self {
        let mut origin = origin(maker, target);
        if let Some(body) = body {
            origin = origin.with_body(Salt([8; 16]), body.to_vec());
        }
        Self::with_origin(maker, origin)
    }

    fn with_origin(maker: &Maker, mut origin: Layer) -> Self {
        let mut message = Self {
            chain: Chain::default(),
            target: origin.text(FieldIndex::TARGET).expect("a target").to_owned(),
            id: origin.fixed(FieldIndex::MESSAGE_ID).expect("an id"),
            begin: None,
            status: Status::NONE,
            content: BytesMut::new(),
            cores: BytesMut::new(),
        };
        message.chain.append_signed(&mut origin, &maker.caller).expect("a good origin");
        message.encode(origin);
        message
    }

    fn layer(&mut self, maker: &Maker, step: Step, status: Status) {
        self.flagged(maker, step, status, LayerFlags(0));
    }

    fn layer_with(&mut self, maker: &Maker, step: Step, status: Status, fields: Vec<Field>) {
        let layer = Layer::new(step, maker.sealer.public(), maker.time, Salt(self.id));
        self.append(fields.into_iter().fold(layer.with_status(status), Layer::with_public));
    }

    fn append(&mut self, layer: Layer) {
        self.chain.append(&layer).expect("a good layer");
        if layer.status != Status::NONE {
            self.status = layer.status;
        }
        self.encode(layer);
    }

    fn flagged(&mut self, maker: &Maker, step: Step, status: Status, flag: LayerFlags) {
        let is_service = step == Step::SERVE && maker.serial.is_multiple_of(3);
        let actor = if is_service { &maker.service } else { &maker.sealer };
        let mut layer = Layer::new(step, actor.public(), maker.time, Salt(self.id))
            .with_status(status)
            .with_flag(flag);
        if matches!(step, Step::SERVE | Step::SEGMENT) {
            layer = layer.with_body(Salt([9; 16]), maker.serial.to_be_bytes().to_vec());
        }
        if is_service {
            self.chain.append_signed(&mut layer, actor).expect("a good layer");
        } else {
            self.chain.append(&layer).expect("a good layer");
        }
        if status != Status::NONE {
            self.status = status;
        }
        self.encode(layer);
    }

    fn encode(&mut self, layer: Layer) {
        layer.encode(&mut self.content);
        let core = *self.chain.core().expect("a layer was added");
        let redacted = RedactedLayer { core, signature: layer.signature };
        Link::Core(redacted).encode(&mut self.cores);
    }

    fn piece(&mut self, maker: &mut Maker, entry_type: EntryType) {
        let node = maker.sealer.public();
        let seal = match entry_type {
            EntryType::INTENT => self.chain.head(),
            EntryType::SEGMENT => self.chain.interim_seal(&node),
            _ => self.chain.seal(&node),
        };
        let entry = Entry {
            opcode: Opcode::of_target(&self.target),
            status: self.status,
            layers: self.chain.length(),
            message_id: self.id,
            seal,
            ..Maker::entry(entry_type)
        };
        let (content, cores) = (self.content.split(), self.cores.split());
        let index = maker.add(entry, self.begin, &cores, &content);
        self.begin = self.begin.or(Some(index));
    }
}

impl Files {
    fn create(folder: &Path, node: &PublicKey, first: u64, plan: Plan) -> Self {
        let path = |ending: &str| folder.join(format!("journal/{first:020}.{ending}"));
        let mut records = create(&path("records"));
        records.write_all(&header(node, first)).expect("a file is written");
        let keys = (!plan.is_archive).then(|| create(&path("keys")));
        Self { records, entries: create(&path("entries")), keys }
    }

    fn finish(mut self) {
        for file in [&mut self.records, &mut self.entries].into_iter().chain(&mut self.keys) {
            file.flush().expect("a file is written");
        }
    }
}

fn origin(maker: &Maker, target: &str) -> Layer {
    let mut id = [7; 16];
    // A UUID of version 7.
    id[..6].copy_from_slice(&(maker.time / 1000).to_be_bytes()[2..]);
    id[6] = 0x70;
    id[8..].copy_from_slice(&(maker.serial | 1 << 63).to_be_bytes());
    Layer::new(Step::ORIGIN, maker.caller.public(), maker.time, Salt(id))
        .with_public(Field::bytes(FieldIndex::MESSAGE_ID, id.to_vec()))
        .with_public(Field::key(FieldIndex::AUDIENCE, maker.node.public()))
        .with_public(Field::bytes(FieldIndex::TARGET, target.to_owned()))
        .with_public(Field::number(FieldIndex::NOT_AFTER, maker.time + 20_000_000))
}

fn create(path: &Path) -> BufWriter<File> {
    BufWriter::with_capacity(1 << 16, File::create(path).expect("a file is made"))
}

fn write_tile(log: &Path, name: &str, data: Vec<u8>) {
    let path = log.join(name);
    fs::create_dir_all(path.parent().expect("a tile is in a folder")).expect("a folder is made");
    fs::write(path, data).expect("a file is written");
}

fn keys_path(folder: &Path) -> PathBuf {
    folder.join("record-keys")
}

/// Header size of a key file, in bytes.
pub const KEYS_HEADER: usize = HEADER;

/// Microseconds that each commit adds to the time.
const COMMIT_TIME: u64 = 1_000;
