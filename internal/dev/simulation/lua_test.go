package simulation

import (
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/alicebob/miniredis/v2/server"
	lua "github.com/yuin/gopher-lua"
)

// interpreter runs the library's Lua scripts. miniredis can do that too, but creates an interpreter for each
// call, which would take most of the simulation's time.
type interpreter struct {
	state    *lua.LState
	compiled map[string]*lua.LFunction // by digest
	command  func(args []string) (any, error)
}

// scripts is shared by all runs, which are sequential. Scripts set no global variables.
var scripts = newInterpreter()

func newInterpreter() *interpreter {
	in := &interpreter{state: lua.NewState(), compiled: map[string]*lua.LFunction{}}
	in.state.SetGlobal("redis", in.state.SetFuncs(in.state.NewTable(), map[string]lua.LGFunction{
		"call":  func(l *lua.LState) int { return in.call(false) },
		"pcall": func(l *lua.LState) int { return in.call(true) },
		"sha1hex": func(l *lua.LState) int {
			l.Push(lua.LString(digest(l.CheckString(1))))
			return 1
		},
	}))
	return in
}

func digest(text string) string {
	sum := sha1.Sum([]byte(text))
	return hex.EncodeToString(sum[:])
}

// load compiles a script and returns its digest.
func (in *interpreter) load(source string) (sha string, err error) {
	if sha = digest(source); in.compiled[sha] == nil {
		in.compiled[sha], err = in.state.LoadString(source)
	}
	return sha, err
}

// run runs a loaded script, whose Redis commands go to command, and writes its reply.
func (in *interpreter) run(reply *server.Peer, sha string, keys, args []string, command func([]string) (any, error)) error {
	l := in.state
	for name, list := range map[string][]string{"KEYS": keys, "ARGV": args} {
		table := l.CreateTable(len(list), 0)
		for _, text := range list {
			table.Append(lua.LString(text))
		}
		l.SetGlobal(name, table)
	}
	in.command = command
	if err := l.CallByParam(lua.P{Fn: in.compiled[sha], NRet: 1, Protect: true}); err != nil {
		if raised, ok := err.(*lua.ApiError).Object.(*lua.LTable); ok { // the result of redis.pcall
			return errors.New(raised.RawGetString("err").String())
		}
		return errors.New(strings.ReplaceAll(err.Error(), "\n", " "))
	}
	writeLua(reply, l.Get(-1))
	l.Pop(1)
	return nil
}

// call implements redis.call and redis.pcall.
func (in *interpreter) call(protected bool) int {
	l := in.state
	args := make([]string, l.GetTop())
	for i := range args {
		args[i] = l.CheckString(i + 1)
	}
	switch reply, err := in.command(args); {
	case err == nil:
		l.Push(in.toLua(reply))
	case protected:
		l.Push(in.table("err", err.Error()))
	default:
		l.RaiseError("%s", err)
	}
	return 1
}

func (in *interpreter) table(field, text string) *lua.LTable {
	table := in.state.CreateTable(0, 1)
	table.RawSetString(field, lua.LString(text))
	return table
}

// toLua converts a result of server.ParseReply.
func (in *interpreter) toLua(reply any) lua.LValue {
	switch v := reply.(type) {
	case nil:
		return lua.LFalse
	case int:
		return lua.LNumber(v)
	case string:
		return lua.LString(v)
	case server.Simple:
		return in.table("ok", string(v))
	case []any:
		table := in.state.CreateTable(len(v), 0)
		for _, element := range v {
			table.Append(in.toLua(element))
		}
		return table
	}
	panic(fmt.Sprintf("unexpected reply of type %T", reply))
}

func writeLua(reply *server.Peer, value lua.LValue) {
	switch v := value.(type) {
	case lua.LNumber:
		reply.WriteInt(int(v))
	case lua.LString:
		reply.WriteBulk(string(v))
	case *lua.LTable:
		if text, failed := v.RawGetString("err").(lua.LString); failed {
			reply.WriteError(string(text))
			return
		}
		n := 0
		for v.RawGetInt(n+1) != lua.LNil {
			n++
		}
		reply.WriteLen(n)
		for i := range n {
			writeLua(reply, v.RawGetInt(i+1))
		}
	default:
		reply.WriteNull()
	}
}
