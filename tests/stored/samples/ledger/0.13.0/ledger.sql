BEGIN TRANSACTION;
CREATE TABLE answers (dataset TEXT PRIMARY KEY, total REAL NOT NULL, squares REAL NOT NULL) STRICT
;
CREATE TABLE later_updates (
    job TEXT PRIMARY KEY,
    dataset TEXT NOT NULL,
    attempt INTEGER NOT NULL,
    expires REAL NOT NULL,
    pure REAL NOT NULL,
    gaussian REAL NOT NULL
) STRICT
;
INSERT INTO "later_updates" VALUES('0b1c2d3e','brats',1,4102444800.0,0.0,0.04);
CREATE TABLE notes (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT;
CREATE TABLE release (
    dataset TEXT NOT NULL,
    id TEXT NOT NULL,
    guaranteed INTEGER NOT NULL,
    pure REAL NOT NULL,
    gaussian REAL NOT NULL,
    PRIMARY KEY (dataset, id)
) STRICT, WITHOUT ROWID
;
INSERT INTO "release" VALUES('brats','0b1c2d3e/1/1/00/00',1,1.0,0.0);
INSERT INTO "release" VALUES('brats','0b1c2d3e/1/2/00/00',1,0.0,0.04);
INSERT INTO "release" VALUES('brats','0b1c2d3e/1/3/00/00',1,0.0,0.04);
INSERT INTO "release" VALUES('unfiltered','0b1c2d3e/1/1/00/00',0,0.0,0.0);
CREATE TABLE reported (
    dataset TEXT NOT NULL,
    job TEXT NOT NULL,
    round INTEGER NOT NULL,
    digest TEXT NOT NULL,
    version INTEGER NOT NULL,
    epsilon REAL NOT NULL,
    delta REAL NOT NULL,
    PRIMARY KEY (dataset, job, round, digest)
) STRICT, WITHOUT ROWID
;
INSERT INTO "reported" VALUES('brats','0b1c2d3e',1,'00',0,1.0,1.0e-06);
INSERT INTO "reported" VALUES('brats','0b1c2d3e',2,'00',0,2.0,1.0e-06);
INSERT INTO "reported" VALUES('brats','0b1c2d3e',3,'00',0,3.0,1.0e-06);
INSERT INTO "reported" VALUES('unfiltered','0b1c2d3e',1,'00',0,0.0,0.0);
CREATE TABLE reservations (
    job TEXT PRIMARY KEY,
    dataset TEXT NOT NULL,
    attempt INTEGER NOT NULL,
    expires REAL NOT NULL,
    epsilon REAL NOT NULL,
    delta REAL NOT NULL,
    gaussian REAL
) STRICT
;
INSERT INTO "reservations" VALUES('0b1c2d3e','brats',1,4102444800.0,5.0,1.0e-06,NULL);
CREATE TABLE round_costs (job TEXT PRIMARY KEY, gaussian REAL NOT NULL) STRICT;
CREATE TABLE scores (
    dataset TEXT NOT NULL,
    job TEXT NOT NULL,
    plan TEXT NOT NULL,
    is_test INTEGER NOT NULL,
    model TEXT NOT NULL,
    epsilon REAL NOT NULL,
    delta REAL NOT NULL,
    released BLOB NOT NULL,
    PRIMARY KEY (plan, is_test, model)
) STRICT
;
COMMIT;
PRAGMA user_version = 2;
