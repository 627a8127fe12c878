// Package recipes contains the examples of the manual, in files that are named after its pages. Its tests run them on PostgreSQL and Redis,
// with these tables:
//
//	CREATE TABLE products (id bigint PRIMARY KEY, name text, category text, cents bigint);
//	CREATE TABLE templates (name text PRIMARY KEY, source text);
//	CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint, fence bigint NOT NULL DEFAULT 0);
//	CREATE TABLE devices (id uuid PRIMARY KEY, name text);
//	CREATE TABLE users (id bigint PRIMARY KEY, password_hash text, logouts bigint NOT NULL DEFAULT 0);
//	CREATE TABLE members (id bigint PRIMARY KEY, name text, email text UNIQUE, admin boolean, password_hash text);
package recipes
